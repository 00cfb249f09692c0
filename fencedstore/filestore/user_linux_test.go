package filestore

import (
	"encoding/binary"
	"errors"
	"io/fs"
	"os"
	"runtime"
	"syscall"
	"testing"
	"unsafe"

	"github.com/fenced-go/fenced/internal/testenv"
)

// user is a Unix user that needs no entry in /etc/passwd. id is both its UID and its primary GID.
type user struct {
	id    int
	group uint32 // a supplementary group, or 0
	umask int
}

const team, guests = 61000, 61001

var (
	superuser = user{umask: 0o022}
	alice     = user{id: 61010, group: team, umask: 0o022}
	bob       = user{id: 61011, group: team, umask: 0o022}
	guest     = user{id: 61012, group: guests, umask: 0o022}
	stranger  = user{id: 61013, umask: 0o022}
)

// do runs fn on an OS thread with u's IDs and umask. The thread is discarded afterwards.
func (u user) do(fn func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread()
		if err := syscall.Unshare(syscall.CLONE_FS); err != nil {
			done <- err
			return
		}
		syscall.Umask(u.umask)
		id := uintptr(u.id)
		_, _, e1 := syscall.RawSyscall(syscall.SYS_SETGROUPS, uintptr(min(u.group, 1)), uintptr(unsafe.Pointer(&u.group)), 0)
		_, _, e2 := syscall.RawSyscall(syscall.SYS_SETRESGID, id, id, id)
		_, _, e3 := syscall.RawSyscall(syscall.SYS_SETRESUID, id, id, id)
		if e1|e2|e3 != 0 {
			done <- errors.Join(e1, e2, e3)
			return
		}
		done <- fn()
	}()
	return <-done
}

func (u user) canOpen(path string, flag int) bool {
	return u.do(func() error {
		f, err := os.OpenFile(path, flag, 0)
		closeQuietly(f)
		return err
	}) == nil
}

type place struct {
	uid, gid        int
	mode            uint32
	acl, defaultACL []byte
}

func (p place) apply(t *testing.T, path string) string {
	t.Helper()
	must(t, errors.Join(os.Chown(path, p.uid, p.gid), syscall.Chmod(path, p.mode)))
	for name, acl := range map[string][]byte{"system.posix_acl_access": p.acl, "system.posix_acl_default": p.defaultACL} {
		if acl != nil {
			must(t, syscall.Setxattr(path, name, acl, 0))
		} else if err := syscall.Removexattr(path, name); !errors.Is(err, syscall.ENODATA) {
			must(t, err)
		}
	}
	return path
}

func (p place) mkdir(t *testing.T, path string) string {
	t.Helper()
	must(t, os.Mkdir(path, 0o700))
	return p.apply(t, path)
}

// aclWith encodes a POSIX ACL that grants mode, plus perm for the user u.
func aclWith(mode fs.FileMode, u user, perm fs.FileMode) []byte {
	acl := binary.LittleEndian.AppendUint32(nil, 2)
	for _, e := range [][2]fs.FileMode{{0x01, mode >> 6}, {0x02, perm}, {0x04, mode >> 3}, {0x10, mode>>3 | perm}, {0x20, mode}} {
		acl = binary.LittleEndian.AppendUint32(acl, uint32(e[0]|e[1]&7<<16))
		acl = binary.LittleEndian.AppendUint32(acl, uint32(u.id))
	}
	return acl
}

// sharedDisk mounts a small disk that every user can access. It requires root.
func sharedDisk(t *testing.T) *testenv.Disk {
	t.Helper()
	disk := testenv.NewDisk(t, 1<<20)
	place{mode: 0o755}.apply(t, disk.Path)
	return disk
}
