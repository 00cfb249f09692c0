package filestore

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"syscall"
)

// errExcludedGroup says why a file cannot get another group. A user has the rights of all of the
// user's groups together, so members of both the new group and the excluded group would gain rights.
var errExcludedGroup = errors.New("the file gives a group fewer rights than all other users")

// preserve gives every user the same rights to f as a does, or fails with fs.ErrPermission. This
// process must own f. If chown is denied, ACL entries stand in for the owner and the group.
//
// Only the mode bits in limit take effect. preserve returns the result without that limit.
func (a access) preserve(f *os.File, limit fs.FileMode) (access, error) {
	kept, err := a.tryPreserve(f, limit)
	// The kernel answers EINVAL if an ID in the ACL is not mapped in this user namespace.
	isImpossible := errors.Is(err, errExcludedGroup) || errors.Is(err, errors.ErrUnsupported) || errors.Is(err, syscall.EINVAL)
	if isImpossible {
		return access{}, fmt.Errorf("%w: this user can keep the rights of owner %d and group %d neither by chown nor by an ACL: %w",
			fs.ErrPermission, a.uid, a.gid, err)
	}
	return kept, err
}

func (a access) tryPreserve(f *os.File, limit fs.FileMode) (access, error) {
	current, err := readAccess(f)
	if err != nil {
		return access{}, err
	}
	if current.gid != a.gid {
		err = f.Chown(-1, a.gid)
		if isNotAllowed(err) {
			a, err = a.withGroup(current.gid)
		}
		if err != nil {
			return access{}, err
		}
	}
	err = a.limitedTo(limit).setMode(f, current)
	if err != nil || current.uid == a.uid {
		return a, err
	}
	// Change the owner last, because only the owner may change the group, mode and ACL.
	err = f.Chown(a.uid, -1)
	if !isNotAllowed(err) {
		return a, err
	}
	current, err = readAccess(f)
	if err != nil {
		return access{}, err
	}
	a = a.withOwner(current.uid)
	return a, a.limitedTo(limit).setMode(f, current)
}

func (a access) limitedTo(limit fs.FileMode) access {
	a.mode &= limit
	return a
}

// withGroup returns the same rights for a file whose group is gid.
func (a access) withGroup(gid int) (access, error) {
	entries := a.effectiveACL()
	oldGroup := a.gid
	oldPerm, _ := entries.find(tagGroup, noID)
	others := a.mode & 7
	a.gid = gid

	// Without an entry of its own, the new group has had the rights of all other users.
	newPerm, isNamed := entries.find(tagNamedGroup, uint32(gid))
	if !isNamed {
		isExcluded := func(e aclEntry) bool {
			isGroup := e.Tag == tagGroup || e.Tag == tagNamedGroup
			return isGroup && others&^fs.FileMode(e.Perm) != 0
		}
		if slices.ContainsFunc(entries, isExcluded) {
			return access{}, errExcludedGroup
		}
		if oldPerm == others {
			return a, nil
		}
		newPerm = others
	}
	namedPerm, _ := entries.find(tagNamedGroup, uint32(oldGroup))
	entries = entries.with(tagNamedGroup, uint32(oldGroup), oldPerm|namedPerm)
	a.acl = entries.with(tagGroup, noID, newPerm)
	return a, nil
}

// withOwner returns the same rights for a file whose owner is uid.
func (a access) withOwner(uid int) access {
	owner := a.mode >> 6 & 7
	group := a.mode >> 3 & 7
	others := a.mode & 7
	everyoneHasOwnersRights := len(a.acl) == 0 && owner&^(group&others) == 0
	// The superuser needs no entry. Any other owner needs one, because the groups of another user's
	// processes are unknown.
	if a.uid != 0 && !everyoneHasOwnersRights {
		a.acl = a.effectiveACL().with(tagNamedUser, uint32(a.uid), owner)
		a.mode |= owner << 3 // the mask
	}
	// Until now, uid had the rights of the group or of others. As the owner, uid gets only the owner's
	// bits, so add those rights to them. This is safe, because an owner could add them with chmod.
	a.mode |= (group | others) << 6
	a.uid = uid
	return a
}

// effectiveACL returns a's rights as an ACL whose entries do not exceed the mask. A wider mask
// therefore gives those entries no new rights.
func (a access) effectiveACL() acl {
	mask := uint16(a.mode >> 3 & 7)
	// Linux ignores an ACL whose mask is empty.
	if len(a.acl) == 0 || mask == 0 {
		return acl{{tagOwner, 0, noID}, {tagGroup, mask, noID}, {tagMask, 0, noID}, {tagOthers, 0, noID}}.withMode(a.mode)
	}
	entries := slices.Clone(a.acl)
	for i, e := range entries {
		if e.Tag != tagOwner && e.Tag != tagOthers {
			entries[i].Perm &= mask
		}
	}
	return entries
}
