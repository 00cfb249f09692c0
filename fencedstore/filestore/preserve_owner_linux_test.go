package filestore

import (
	"io/fs"
	osuser "os/user"
	"strconv"
	"testing"
)

func parseID(t *testing.T, id string) int {
	t.Helper()
	n, err := strconv.Atoi(id)
	must(t, err)
	return n
}

// The test needs entries in the user database, so it borrows the user nobody and the group daemon.
func TestWriteFailsIfTheOwnerIsKnownToBeOutsideTheGroup(t *testing.T) {
	t.Parallel()
	root := testRoots["everyone"].mkdir(t, sharedDisk(t).Path+"/root")
	account, err := osuser.Lookup("nobody")
	must(t, err)
	group, err := osuser.LookupGroup("daemon")
	must(t, err)
	const unknown = 61040
	known := parseID(t, account.Uid)
	ownGroup := parseID(t, account.Gid)
	otherGroup := parseID(t, group.Gid)

	s := claimedByBob(t, open(t, root))
	for name, c := range map[string]struct {
		old  place
		want error
	}{
		"outside the group":        {place{uid: known, gid: otherGroup, mode: 0o660}, fs.ErrPermission},
		"others only read":         {place{uid: known, gid: otherGroup, mode: 0o664}, fs.ErrPermission},
		"outside the named group":  {place{uid: known, gid: ownGroup, acl: groupACL(0o660, 4, 6, otherGroup)}, fs.ErrPermission},
		"in the group":             {place{uid: known, gid: ownGroup, mode: 0o660}, nil},
		"in the named group":       {place{uid: known, gid: otherGroup, acl: groupACL(0o660, 6, 6, ownGroup)}, nil},
		"in a group of readers":    {place{uid: known, gid: otherGroup, acl: groupACL(0o460, 6, 4, ownGroup)}, nil},
		"named in the ACL":         {place{uid: known, gid: otherGroup, acl: aclWith(0o660, user{id: known}, 6)}, nil},
		"everyone writes":          {place{uid: known, gid: otherGroup, mode: 0o666}, nil},
		"all but one group writes": {place{uid: known, gid: otherGroup, acl: groupACL(0o666, 6, 4, guests)}, nil},
		"superuser":                {place{gid: otherGroup, mode: 0o660}, nil},
		"unknown owner":            {place{uid: unknown, gid: otherGroup, mode: 0o660}, nil},
		"unknown group":            {place{uid: known, gid: team, mode: 0o660}, nil},
	} {
		c.old.create(t, root+"/"+name)
		writer := user{id: bob.id, group: uint32(c.old.gid)}
		replace(t, s, writer, name, c.want)
	}
}
