package testenv

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
)

// postgresBin is the folder of initdb and postgres: FENCED_TEST_POSTGRES_BIN,
// the newest of Debian's, or where the PATH or Homebrew has initdb.
func postgresBin() (string, error) {
	if dir := os.Getenv("FENCED_TEST_POSTGRES_BIN"); dir != "" {
		_, err := exec.LookPath(filepath.Join(dir, "initdb"))
		return dir, missingBinary(err)
	}
	if found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb"); len(found) > 0 {
		slices.SortFunc(found, func(a, b string) int { return debianVersion(a) - debianVersion(b) })
		return filepath.Dir(found[len(found)-1]), nil
	}
	path, err := exec.LookPath("initdb")
	if prefix := os.Getenv("HOMEBREW_PREFIX"); err != nil && prefix != "" { // its Postgres is not on the PATH
		path, err = exec.LookPath(filepath.Join(prefix, "opt/postgresql@18/bin/initdb"))
	}
	if err == nil {
		path, err = filepath.EvalSymlinks(path)
	}
	return filepath.Dir(path), missingBinary(err)
}

func missingBinary(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", ErrUnavailable, err)
}

func debianVersion(initdb string) int {
	n, _ := strconv.Atoi(filepath.Base(filepath.Dir(filepath.Dir(initdb))))
	return n
}

// account is the user that the server runs as; nil is our own.
type account struct{ uid, gid int }

// postgresAccount exists because Postgres refuses to run as root.
func postgresAccount() (*account, error) { return serverAccount("postgres") }

// serverAccount is the named user or else nobody if we are root, and nil otherwise.
func serverAccount(preferred string) (*account, error) {
	if os.Getuid() != 0 {
		return nil, nil
	}
	for _, name := range []string{preferred, "nobody"} {
		u, err := user.Lookup(name)
		if err != nil {
			continue
		}
		uid, err1 := strconv.Atoi(u.Uid)
		gid, err2 := strconv.Atoi(u.Gid)
		return &account{uid, gid}, errors.Join(err1, err2)
	}
	return nil, fmt.Errorf("%w: we are root, and there is no user %s or nobody", ErrUnavailable, preferred)
}

// own gives a folder and its contents to the account.
func (a *account) own(dir string) error {
	if a == nil {
		return nil
	}
	return filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return os.Lchown(path, a.uid, a.gid)
	})
}

func (a *account) apply(cmd *exec.Cmd) *exec.Cmd {
	if a != nil {
		asUser(cmd, a.uid, a.gid)
	}
	return cmd
}

// Postgres implements [Provider].
func (local) Postgres(args []string) (Server, error) { return startPostgres(initPostgres, args) }

// startPostgres starts a server on the data that fill makes, by a program of the
// folder bin, run in dir by who.
func startPostgres(fill func(bin, dir, data string, who *account) error, args []string) (Server, error) {
	bin, err := postgresBin()
	if err != nil {
		return nil, err
	}
	who, err := postgresAccount()
	if err != nil {
		return nil, err
	}
	c, err := newChild("postgres")
	if err != nil {
		return nil, err
	}
	data := filepath.Join(c.dir.path, "data")
	if err := who.own(c.dir.path); err != nil {
		return nil, errors.Join(err, c.discard())
	}
	if err := fill(bin, c.dir.path, data, who); err != nil {
		return nil, errors.Join(err, c.discard())
	}
	all := append([]string{
		"-D", data, "-p", strconv.Itoa(c.port.Number),
		"-c", "listen_addresses=127.0.0.1", "-c", "unix_socket_directories=" + c.dir.path,
	}, PostgresArgs(args)...)
	c.command = func() *exec.Cmd { return who.apply(command(c.dir.path, nil, filepath.Join(bin, "postgres"), all...)) }
	c.prepare = func() { removeLockFile(data) }
	c.quit = syscall.SIGQUIT // ends at once and removes the shared memory
	return c.startOnce()
}

var initdbOptions = []string{"-U", "postgres", "--auth=trust", "--encoding=UTF8", "--locale=C", "--no-sync", "--no-instructions"}

// initPostgres makes an empty cluster. initdb takes a second, so its result is kept as a template
// in the user's cache folder, if there is one.
func initPostgres(bin, dir, data string, who *account) error {
	initdb := who.apply(command(dir, nil, filepath.Join(bin, "initdb"), append([]string{"-D", data}, initdbOptions...)...))
	template, err := postgresTemplate(bin)
	if err != nil {
		return runToEnd(initdb)
	}
	if _, err := os.Stat(template); err == nil {
		return errors.Join(os.Mkdir(data, 0o700), os.CopyFS(data, os.DirFS(template)), who.own(data))
	}
	if err := runToEnd(initdb); err != nil {
		return err
	}
	_ = publish(template, data) // another process may have been quicker, or the cache is read-only
	return nil
}

// postgresTemplate is the path of the template, which differs for each build of the server.
func postgresTemplate(bin string) (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	server, err := os.Stat(filepath.Join(bin, "postgres"))
	if err != nil {
		return "", err
	}
	key := sha256.Sum256(fmt.Append(nil, bin, server.Size(), server.ModTime().Unix(), initdbOptions))
	return filepath.Join(cache, "fenced-testenv", fmt.Sprintf("postgres-data-%x", key[:8])), nil
}

func runToEnd(cmd *exec.Cmd) error {
	p, err := startProcess(cmd)
	if err != nil {
		return err
	}
	<-p.Exited()
	if p.err != nil {
		return fmt.Errorf("%s: %w: %s", filepath.Base(cmd.Path), p.err, p.Output())
	}
	return nil
}

// removeLockFile removes what kill -9 leaves. Its process ID may belong to
// somebody else by now, and then Postgres would not start.
func removeLockFile(data string) {
	err := os.Remove(filepath.Join(data, "postmaster.pid"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		panic(fmt.Sprintf("testenv: %v", err))
	}
}
