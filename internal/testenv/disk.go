package testenv

import (
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
)

// Disk is a small file system that belongs to one test. Use it to simulate a full disk.
type Disk struct {
	// Path is a directory on the disk. Its owner is the user that Postgres runs as.
	Path string

	ballast string
}

// diskMount is where a disk is mounted in its folder.
const diskMount = "disk"

// NewDisk mounts a tmpfs of size bytes. Mounting requires root on Linux. If the mount fails,
// NewDisk calls [Missing] for the service "disk". With -short it always skips the test, so that
// make test does not need root.
func NewDisk(tb testing.TB, size int) *Disk {
	tb.Helper()
	SkipIfShort(tb)
	sweep()
	who, err := postgresAccount()
	if err != nil {
		Missing(tb, "disk", err.Error())
	}
	f, err := newFolder("disk")
	if err != nil {
		tb.Fatalf("testenv: %v", err)
	}
	at := filepath.Join(f.path, diskMount)
	tb.Cleanup(func() {
		unmount(at)
		if err := f.remove(); err != nil {
			tb.Errorf("testenv: %v", err)
		}
	})
	d := &Disk{Path: filepath.Join(at, "files"), ballast: filepath.Join(at, "ballast")}
	if err := os.Mkdir(at, 0o755); err != nil {
		tb.Fatalf("testenv: %v", err)
	}
	out, err := exec.CommandContext(tb.Context(), "mount", "-t", "tmpfs", "-o", "mode=0755,size="+strconv.Itoa(size), "fenced-test", at).CombinedOutput()
	if err != nil {
		Missing(tb, "disk", "mount: "+err.Error()+": "+string(out))
	}
	if err := d.open(f, who); err != nil {
		tb.Fatalf("testenv: %v", err)
	}
	return d
}

// open makes the folder, and the way to it, usable for another user.
func (d *Disk) open(f *folder, who *account) error {
	if err := os.Mkdir(d.Path, 0o700); err != nil || who == nil {
		return err
	}
	return errors.Join(os.Chmod(f.path, 0o711), os.Chown(d.Path, who.uid, who.gid)) //nolint:gosec // others only pass through
}

// Fill writes a file that takes up all free space on the disk.
func (d *Disk) Fill(tb testing.TB) {
	tb.Helper()
	file, err := os.Create(d.ballast)
	if err != nil {
		tb.Fatalf("testenv: %v", err)
	}
	defer func() { _ = file.Close() }()
	if _, err := io.Copy(file, zeros{}); !errors.Is(err, syscall.ENOSPC) {
		tb.Fatalf("testenv: fill a disk: %v", err)
	}
}

// Free removes the file that [Disk.Fill] wrote.
func (d *Disk) Free(tb testing.TB) {
	tb.Helper()
	if err := os.Remove(d.ballast); err != nil {
		tb.Fatalf("testenv: %v", err)
	}
}

// NewPostgresOnDisk is like [NewPostgres], but always starts a local server, whose default
// tablespace for tables and indexes is on d. The write-ahead log (WAL) is not on d, because
// Postgres crashes if it has no space for the WAL.
func NewPostgresOnDisk(tb testing.TB, d *Disk) *Postgres {
	tb.Helper()
	p := postgresOn(tb, startFrom(tb, "postgres", local{}, func(p Provider) (Server, error) { return p.Postgres(nil) }))
	p.Do(tb, "", "CREATE TABLESPACE disk LOCATION '"+d.Path+"'")
	p.Do(tb, "", "ALTER SYSTEM SET default_tablespace = disk")
	p.Do(tb, "", "SELECT pg_reload_conf()")
	Eventually(tb, readyWithin, "the server takes the disk", func() bool {
		return p.Do(tb, "", "SHOW default_tablespace")[0][0] == "disk"
	})
	return p
}

type zeros struct{}

// Read implements io.Reader.
func (zeros) Read(b []byte) (int, error) {
	clear(b)
	return len(b), nil
}

// unmount takes away what is mounted at a path, also when it is in use.
func unmount(at string) {
	if _, err := os.Stat(at); err == nil {
		_ = exec.CommandContext(context.Background(), "umount", "-l", at).Run()
	}
}
