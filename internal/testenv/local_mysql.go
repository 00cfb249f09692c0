package testenv

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// mysqld is the server program of MariaDB or MySQL.
type mysqld struct {
	path    string
	base    string   // the folder with share and lib
	version string   // as --version prints it
	who     *account // never root: every local user can know the password
	fixed   []string // options that MySQL takes only if its data was initialized with them
}

// findMySQL looks in FENCED_TEST_MYSQL_BIN, or else on the PATH and in /usr/sbin.
func findMySQL() (*mysqld, error) {
	names := []string{"mariadbd", "mysqld", "/usr/sbin/mariadbd", "/usr/sbin/mysqld"}
	if dir := os.Getenv("FENCED_TEST_MYSQL_BIN"); dir != "" {
		names = []string{filepath.Join(dir, "mariadbd"), filepath.Join(dir, "mysqld")}
	}
	for _, name := range names {
		if path, err := exec.LookPath(name); err == nil {
			return inspectMySQL(path)
		}
	}
	return nil, fmt.Errorf("%w: found none of %s", ErrUnavailable, strings.Join(names, ", "))
}

func inspectMySQL(path string) (*mysqld, error) {
	path, err := filepath.EvalSymlinks(path)
	if err != nil {
		return nil, err
	}
	version, err := command("", nil, path, "--no-defaults", "--version").CombinedOutput()
	if err != nil {
		return nil, fmt.Errorf("%s --version: %w: %s", path, err, version)
	}
	base := filepath.Dir(filepath.Dir(path))
	if _, err := os.Stat(filepath.Join(base, "usr", "share")); err == nil { // unpacked Debian packages
		base = filepath.Join(base, "usr")
	}
	who, err := serverAccount("mysql")
	return &mysqld{path: path, base: base, version: string(version), who: who}, err
}

func (d *mysqld) isMariaDB() bool { return strings.Contains(d.version, "MariaDB") }

// options make a small server without a Unix socket, which ignores the machine's configuration.
func (d *mysqld) options() []string {
	args := []string{
		"--no-defaults", "--basedir=" + d.base, "--socket=", "--skip-name-resolve", "--skip-log-bin", "--server-id=1",
		"--character-set-server=utf8mb4", "--max-connections=300",
		"--innodb-buffer-pool-size=64M", "--innodb-log-buffer-size=2M",
		"--innodb-use-native-aio=0", // the kernel's limit is shared by all servers
	}
	args = append(args, d.fixed...)
	if d.isMariaDB() {
		// From 11.4 on, TLS would make a new key at each start.
		return append(args, "--innodb-log-file-size=16M", "--skip-ssl")
	}
	return append(args, "--innodb-redo-log-capacity=16M", "--mysqlx=OFF")
}

// command runs the server in dir, on the data in its folder "data".
func (d *mysqld) command(dir string, more ...string) *exec.Cmd {
	folders := []string{"--datadir=" + filepath.Join(dir, "data"), "--tmpdir=" + dir, "--secure-file-priv=" + dir}
	return d.who.apply(command(dir, nil, d.path, slices.Concat(d.options(), folders, more)...))
}

// mysql starts a server on a copy of the template.
func (local) mysql(args []string) (Server, error) {
	d, err := findMySQL()
	if err != nil {
		return nil, err
	}
	for _, arg := range args {
		if strings.HasPrefix(arg, "--lower-case-table-names") {
			d.fixed = append(d.fixed, arg)
		}
	}
	c, err := newChild("mysql")
	if err != nil {
		return nil, err
	}
	if err := d.fill(c.dir.path); err != nil {
		return nil, errors.Join(err, c.discard())
	}
	all := append([]string{"--bind-address=127.0.0.1", "--port=" + strconv.Itoa(c.port.Number)}, args...)
	c.command = func() *exec.Cmd { return d.command(c.dir.path, all...) }
	c.quit = os.Kill // nothing of it is worth an orderly end
	return c.startOnce()
}

// mysqlAccount makes the account with all rights. FLUSH turns accounts on during a bootstrap.
const mysqlAccount = "FLUSH PRIVILEGES;\n" +
	"CREATE USER " + mysqlUser + " IDENTIFIED BY '" + mysqlPassword + "';\n" +
	"GRANT ALL ON *.* TO " + mysqlUser + " WITH GRANT OPTION;\n"

// fill makes the folder "data" in dir. Initializing takes seconds, so the result is kept as a
// template in the user's cache folder, if there is one.
func (d *mysqld) fill(dir string) error {
	cache, err := os.UserCacheDir()
	if err != nil {
		return d.initialize(dir)
	}
	key := sha256.Sum256(fmt.Append(nil, d.version, d.options(), mysqlAccount))
	template := filepath.Join(cache, "fenced-testenv", fmt.Sprintf("mysql-data-%x", key[:8]))
	data := filepath.Join(dir, "data")
	if _, err := os.Stat(template); err == nil {
		return errors.Join(os.CopyFS(data, os.DirFS(template)), d.who.own(dir))
	}
	if err := d.initialize(dir); err != nil {
		return err
	}
	_ = publish(template, data) // another process may have been quicker, or the cache is read-only
	return nil
}

// publish copies the folder src to dst, which appears whole or not at all.
func publish(dst, src string) error {
	if err := os.MkdirAll(filepath.Dir(dst), 0o750); err != nil {
		return err
	}
	tmp, err := os.MkdirTemp(filepath.Dir(dst), "partial-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(tmp) }()
	if err := os.CopyFS(tmp, os.DirFS(src)); err != nil {
		return err
	}
	return os.Rename(tmp, dst)
}

// initialize makes the system tables and the account.
func (d *mysqld) initialize(dir string) error {
	script := filepath.Join(dir, "init.sql")
	err := errors.Join(os.Mkdir(filepath.Join(dir, "data"), 0o700), os.WriteFile(script, []byte(mysqlAccount), 0o600), d.who.own(dir))
	if err != nil {
		return err
	}
	if d.isMariaDB() {
		return d.bootstrap(dir)
	}
	if err := runToEnd(d.command(dir, "--initialize-insecure", "--init-file="+script)); err != nil {
		return err
	}
	return os.Remove(filepath.Join(dir, "data", "auto.cnf")) // each copy gets a UUID of its own
}

// bootstrap does the work of mariadb-install-db, which needs the client's package. It leaves
// out the help, the schema sys, and root's accounts, which have no password.
func (d *mysqld) bootstrap(dir string) error {
	script := []byte("CREATE DATABASE mysql;\nUSE mysql;\n")
	for _, name := range []string{"system_tables", "performance_tables"} {
		// share/mysql/mysql_NAME.sql before version 11, then share/mariadb/mariadb_NAME.sql
		found, _ := filepath.Glob(filepath.Join(d.base, "share", "m*", "m*_"+name+".sql"))
		if len(found) == 0 {
			return fmt.Errorf("%s has no script for MariaDB's %s", filepath.Join(d.base, "share"), name)
		}
		text, err := os.ReadFile(found[0])
		if err != nil {
			return err
		}
		script = append(script, text...)
	}
	cmd := d.command(dir, "--bootstrap")
	cmd.Stdin = strings.NewReader(string(script) + mysqlAccount)
	return runToEnd(cmd)
}
