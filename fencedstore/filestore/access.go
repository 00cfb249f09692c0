package filestore

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"syscall"
	"time"
)

// Permission bits of one class of users.
const (
	mayRead   fs.FileMode = 4
	maySearch fs.FileMode = 1
)

// inode is what [fs.FileInfo] leaves to each system.
type inode struct {
	uid, gid, links   int
	accessed, changed time.Time
}

// access decides who can use a file or directory.
type access struct {
	uid, gid int
	mode     fs.FileMode // with an ACL, the group's bits are its mask
	acl      acl
}

func readAccess(f *os.File) (access, error) {
	info, err := f.Stat()
	if err != nil {
		return access{}, err
	}
	a := accessWithoutACL(info)
	a.acl, err = readACL(f)
	return a, err
}

// access returns that of the existing file. It goes by path, because fgetxattr refuses the
// descriptors of openPath.
func (t *target) access() (_ access, err error) {
	a := accessWithoutACL(t.info)
	a.acl, err = readACLAt(procPath(t.file))
	if errors.Is(err, fs.ErrNotExist) { // no /proc
		a.acl, err = readACLAt(t.file.Name())
	}
	return a, err
}

func accessWithoutACL(info fs.FileInfo) access {
	node := inodeOf(info)
	a := access{uid: node.uid, gid: node.gid, mode: info.Mode().Perm()}
	if info.IsDir() {
		a.mode |= info.Mode() & (fs.ModeSetgid | fs.ModeSticky)
	}
	return a
}

// apply gives a to f, which the caller owns. Where the caller may not set the group, the group
// that f has gets no more than others. Where it may not set the owner, an ACL names the owner.
func (a access) apply(f *os.File) error {
	current, err := readAccess(f)
	if err != nil {
		return err
	}
	return a.applyFrom(current, f)
}

// applyFrom is apply for a caller that knows the access that f has now.
func (a access) applyFrom(current access, f *os.File) error {
	if current.gid != a.gid {
		if err := f.Chown(-1, a.gid); isNotAllowed(err) {
			a = a.withoutGroup()
		} else if err != nil {
			return err
		}
	}
	if err := a.applyMode(f, current); err != nil || current.uid == a.uid {
		return err
	}
	// The owner comes last, because only the owner may change the rest.
	if err := f.Chown(a.uid, -1); !isNotAllowed(err) {
		return err
	}
	if len(a.acl) == 0 || a.uid == 0 {
		return nil
	}
	a.acl = a.acl.withUser(a.uid, a.mode>>6&7)
	return a.applyMode(f, current)
}

// isNotAllowed includes EINVAL, the answer to an ID from outside the user namespace.
func isNotAllowed(err error) bool {
	return errors.Is(err, syscall.EPERM) || errors.Is(err, syscall.EINVAL)
}

func (a access) withoutGroup() access {
	others := a.mode & 0o007
	if len(a.acl) == 0 {
		a.mode &^= 0o070 &^ (others << 3)
	}
	a.acl = a.acl.limitGroup(others)
	return a
}

// applyMode sets the ACL and the mode of f, where they differ from now.
func (a access) applyMode(f *os.File, current access) error {
	if want := a.acl.withMode(a.mode); !slices.Equal(want, current.acl) {
		err := writeACL(f, want)
		if errors.Is(err, syscall.EINVAL) {
			// Drop the ACL, and the group bits too: they hold its mask, which the group would get.
			a.mode &^= 0o070
			err = writeACL(f, nil)
		}
		if err != nil {
			return err
		}
	} else if a.mode == current.mode {
		return nil
	}
	return f.Chmod(a.mode)
}

// sharedLike returns a with write access for everyone who can write the directory parent. Those
// users gain nothing, since they can already replace the entries of parent. They cannot do so in a
// sticky parent, so a is then returned unchanged.
func (a access) sharedLike(parent access) access {
	if parent.mode&fs.ModeSticky != 0 {
		return a
	}
	a.uid = parent.uid
	if parent.mode&0o020 != 0 {
		a.gid = parent.gid
		a.acl = parent.acl
		a.mode |= parent.mode & 0o070
	}
	if parent.mode&0o002 != 0 {
		a.mode |= parent.mode & 0o077
	}
	return a
}

// closedToReaders lets only those enter the directory a who can write it. Others can still list
// it, so that their backups do not fail.
func (a access) closedToReaders() access {
	a.mode &^= 0o011 &^ (a.mode >> 1)
	return a
}

// admits reports whether all who have perm on b can enter the directory a. In doubt it says no.
func (a access) admits(b access, perm fs.FileMode) bool {
	isClosed := func(e aclEntry) bool { return fs.FileMode(e.Perm)&maySearch == 0 }
	switch {
	case a.mode&0o111 == 0o111 && !slices.ContainsFunc(a.acl, isClosed):
		return true
	case b.mode&perm != 0:
		return false
	case b.mode&(perm<<3) != 0:
		return a.gid == b.gid && a.mode&0o010 != 0 && slices.Equal(a.acl, b.acl)
	default:
		return b.uid == a.uid || b.uid == 0 || b.uid == os.Geteuid()
	}
}

// writableLike returns the access of a file that only its owner can read, and that the other
// writers of the directory dir can truncate.
func (a access) writableLike(dir access) access {
	// A group that the caller does not belong to could not be restored.
	if dir.mode&0o022 == 0 || (a.gid != dir.gid && a.gid != os.Getegid()) {
		return access{uid: a.uid, gid: a.gid, mode: 0o600}
	}
	return access{uid: a.uid, gid: dir.gid, mode: 0o600 | dir.mode&0o022, acl: dir.acl}
}

// accessAt is readAccess for a directory of the records, whose name no other directory ever gets.
func accessAt(path string) (access, error) {
	info, err := os.Lstat(path)
	if err != nil {
		return access{}, err
	}
	a := accessWithoutACL(info)
	a.acl, err = readACLAt(path)
	return a, err
}
