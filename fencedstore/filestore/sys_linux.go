package filestore

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"
)

// Package syscall does not export these on every architecture.
const (
	atFDCWD = -100
	oPath   = 0x200000
)

// checkFileSystem accepts the file systems on which one kernel orders all renames and removals.
func checkFileSystem(dir string) error {
	var st syscall.Statfs_t
	if err := retryEINTR(func() error { return syscall.Statfs(dir+"/.", &st) }); err != nil {
		return err
	}
	switch magic := uint32(st.Type); magic {
	case 0xef53, // ext2, ext3, ext4
		0x58465342, // XFS
		0x9123683e, // Btrfs
		0xf2f52010, // F2FS
		0x2fc12fc1, // ZFS
		0x01021994, // tmpfs
		0x794c7630: // overlayfs
		return nil
	default:
		return fmt.Errorf("file system type %#x is none of ext4, XFS, Btrfs, F2FS, ZFS, tmpfs and overlayfs: %w", magic, errors.ErrUnsupported)
	}
}

// openAt opens name in dir, or an absolute name if dir is nil. Unlike os.Root it follows no
// symbolic link: one that stays inside the root could still lead to the records.
func openAt(dir *os.File, name string, flags int, perm fs.FileMode) (*os.File, error) {
	dirfd, path := atFDCWD, name
	if dir != nil {
		dirfd, path = int(dir.Fd()), dir.Name()+"/"+name
	}
	var fd int
	err := retryEINTR(func() (err error) {
		fd, err = syscall.Openat(dirfd, name, flags|syscall.O_NOFOLLOW|syscall.O_CLOEXEC, uint32(perm))
		return err
	})
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), path), nil
}

func openDir(dir *os.File, name string) (*os.File, error) {
	return openAt(dir, name, syscall.O_DIRECTORY, 0)
}

// openRead does not block on a named pipe.
func openRead(dir *os.File, name string) (*os.File, error) {
	return openAt(dir, name, syscall.O_NONBLOCK|syscall.O_NOCTTY, 0)
}

func createFile(path string, perm fs.FileMode) (*os.File, error) {
	return openAt(nil, path, syscall.O_WRONLY|syscall.O_CREAT|syscall.O_EXCL, perm)
}

func lstatAt(dir *os.File, name string) (fs.FileInfo, error) {
	f, err := openAt(dir, name, oPath, 0)
	if err != nil {
		return nil, err
	}
	defer release(f)
	return f.Stat()
}

func mkdirAt(dir *os.File, name string, perm fs.FileMode) error {
	return retryEINTR(func() error { return syscall.Mkdirat(int(dir.Fd()), name, uint32(perm)) })
}

// renameAt resolves relative names in dir.
func renameAt(dir *os.File, from, to string) error {
	return retryEINTR(func() error { return syscall.Renameat(int(dir.Fd()), from, int(dir.Fd()), to) })
}

func retryEINTR(call func() error) error {
	for {
		if err := call(); !errors.Is(err, syscall.EINTR) {
			return err
		}
	}
}
