package filestore

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

const (
	nobody = 65534
	// daemonOnHost is the host's ID for the container's user and group 1, daemon.
	daemonOnHost = 61030
	// containerRoot names the store's root directory for the test's process in the container.
	containerRoot = "FILESTORE_CONTAINER_ROOT"
)

// runInContainer runs the test t again, as the user id of a user namespace. As in a rootless
// container, root is an ordinary user of the host, bob, and nobody is another, stranger. Only daemon
// is mapped besides. The process stays in bob's group team, as with Podman's keep-groups.
func runInContainer(t *testing.T, id uint32, root string) {
	t.Helper()
	ids := []syscall.SysProcIDMap{
		{ContainerID: 0, HostID: bob.id, Size: 1},
		{ContainerID: 1, HostID: daemonOnHost, Size: 1},
		{ContainerID: nobody, HostID: stranger.id, Size: 1},
	}
	cmd := exec.CommandContext(t.Context(), "/proc/self/exe", "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), containerRoot+"="+root)
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWUSER, UidMappings: ids, GidMappings: ids, GidMappingsEnableSetgroups: true,
		Credential: &syscall.Credential{Uid: id, Gid: id, NoSetGroups: true},
	}
	var out []byte
	err := user{group: team, umask: 0o022}.do(func() (err error) {
		out, err = cmd.CombinedOutput()
		return err
	})
	if _, hasRun := errors.AsType[*exec.ExitError](err); hasRun {
		t.Errorf("in the container: %v: %s", err, out)
	} else if err != nil {
		testenv.Missing(t, "namespaces", err.Error())
	}
}

// containerFile is a file that a process in the container replaces, with the result want.
type containerFile struct {
	name string
	old  place
	want error
}

// replaceInContainer checks that the container's user id changes the rights of no other user.
func replaceInContainer(t *testing.T, id uint32, files []containerFile) {
	t.Helper()
	if root := os.Getenv(containerRoot); root != "" {
		s := open(t, root)
		must(t, s.Claim(t.Context(), fence(1)))
		for _, f := range files {
			err := s.WriteFile(t.Context(), fence(1), f.name, []byte("new"))
			if !errors.Is(err, f.want) || errors.Is(err, fencedstore.ErrUnknownOutcome) {
				t.Errorf("%s: got %v, want %v", f.name, err, f.want)
			}
		}
		return
	}
	s := open(t, testRoots["everyone"].mkdir(t, sharedDisk(t).Path+"/root"))
	place{gid: team, mode: 0o2777}.mkdir(t, s.root+"/setgid")
	place{gid: daemonOnHost, mode: 0o2777}.mkdir(t, s.root+"/daemon's")
	place{mode: 0o777, defaultACL: aclWith(0o660, guest, 6)}.mkdir(t, s.root+"/default ACL")
	before := map[string]string{}
	for _, f := range files {
		f.old.create(t, s.root+"/"+f.name)
		before[f.name] = rights(s.root + "/" + f.name)
	}
	runInContainer(t, id, s.root)
	for _, f := range files {
		if got := rights(s.root + "/" + f.name); got != before[f.name] {
			t.Errorf("%s: got rights%s, want%s", f.name, got, before[f.name])
		}
		if f.want == nil {
			wantFile(t, s, f.name, "new")
		} else {
			wantFile(t, s, f.name, "")
		}
	}
}

func TestContainerKeepsTheRightsOfTheHostsUsers(t *testing.T) {
	t.Parallel()
	replaceInContainer(t, 0, []containerFile{
		{"owner", place{uid: service.id, gid: bob.id, mode: 0o640}, fs.ErrPermission},
		{"owner outside the group", place{uid: service.id, gid: bob.id, mode: 0o660}, fs.ErrPermission},
		{"group", place{uid: bob.id, gid: guests, mode: 0o640}, fs.ErrPermission},
		{"both", place{uid: service.id, gid: guests, mode: 0o664}, fs.ErrPermission},
		{"setgid/another group", place{uid: bob.id, gid: guests, mode: 0o640}, fs.ErrPermission},
		{"entry", place{uid: bob.id, gid: bob.id, acl: aclWith(0o660, alice, 6)}, fs.ErrPermission},
		{"default ACL/another entry", place{uid: bob.id, gid: bob.id, acl: aclWith(0o660, alice, 6)}, fs.ErrPermission},
		{"mapped entry", place{uid: bob.id, gid: bob.id, acl: aclWith(0o660, stranger, 4)}, nil},
		{"group like others", place{uid: bob.id, gid: guests, mode: 0o644}, nil},
		{"setgid/group like others", place{uid: bob.id, gid: team, mode: 0o644}, nil},
		{"everyone", place{uid: service.id, gid: guests, mode: 0o666}, nil},
		{"nobody's", place{uid: stranger.id, gid: stranger.id, mode: 0o644}, nil},
	})
}

func TestNobodyInAContainerReplacesOnlyItsOwnFiles(t *testing.T) {
	t.Parallel()
	replaceInContainer(t, nobody, []containerFile{
		{"own", place{uid: stranger.id, gid: stranger.id, mode: 0o644}, nil},
		{"own secret", place{uid: stranger.id, gid: stranger.id, mode: 0o600}, nil},
		{"host's owner", place{uid: service.id, gid: service.id, mode: 0o644}, fs.ErrPermission},
		{"host's group", place{uid: stranger.id, gid: guests, mode: 0o640}, fs.ErrPermission},
		{"container's root", place{uid: bob.id, gid: bob.id, mode: 0o644}, fs.ErrPermission},
	})
}

// The user database does not list root in the group daemon, but a container's root needs no group.
func TestGroupsFileInAContainerPassesToTheWriter(t *testing.T) {
	t.Parallel()
	replaceInContainer(t, nobody, []containerFile{
		{"daemon's/file", place{uid: bob.id, gid: daemonOnHost, acl: aclWith(0o660, stranger, 6)}, nil},
	})
}

func TestContainerGivesNobodyNoRecords(t *testing.T) {
	t.Parallel()
	if root := os.Getenv(containerRoot); root != "" {
		seeded(t, root)
		return
	}
	for _, root := range []place{
		{uid: service.id, gid: bob.id, mode: 0o775},
		{uid: bob.id, gid: guests, mode: 0o775},
		{uid: bob.id, gid: team, mode: 0o2775},
		{uid: service.id, gid: bob.id, acl: aclWith(0o775, bob, 7)},
	} {
		path := root.mkdir(t, sharedDisk(t).Path+"/root")
		runInContainer(t, 0, path)
		must(t, filepath.WalkDir(path, func(path string, _ fs.DirEntry, err error) error {
			if stranger.do(func() error { return syscall.Access(path, 2) }) == nil {
				t.Errorf("nobody can write %s, %s", path, describe(t, path))
			}
			return err
		}))
		if root.gid == team {
			s := open(t, path)
			must(t, alice.do(func() error { return s.Claim(t.Context(), fence(2)) }))
		}
	}
}
