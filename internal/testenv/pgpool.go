package testenv

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

// Pgpool is a Pgpool-II server in front of a Postgres primary and its standby.
type Pgpool struct {
	srv     Server
	primary *Postgres
}

// NewPgpool starts the Pgpool-II binary that FENCED_TEST_PGPOOL names, and stops it when the test
// ends. settings are extra lines for the configuration file. If the variable is not set, NewPgpool
// calls [Missing].
func NewPgpool(tb testing.TB, standby *Standby, settings ...string) *Pgpool {
	tb.Helper()
	backends := []string{standby.primary.DirectAddr(), standby.DirectAddr()}
	start := func(Provider) (Server, error) { return startPgpool(backends, settings) }
	p := &Pgpool{srv: startFrom(tb, "pgpool", local{}, start), primary: standby.primary}
	tb.Cleanup(func() { stopServer(tb, "pgpool", p.srv) })
	probe := func() error {
		_, err := pgExec(p.at(""), "SELECT 1")
		return err
	}
	if err := waitReady(p.srv, probe); err != nil {
		tb.Fatalf("testenv: pgpool: %v", err)
	}
	return p
}

// URL returns a URL that connects to the named database through Pgpool-II.
func (p *Pgpool) URL(database string) string { return p.at(database).String() }

func (p *Pgpool) at(database string) *url.URL { return p.primary.at(p.srv.Addr(), database) }

func startPgpool(backends, settings []string) (Server, error) {
	bin, err := lookPath(os.Getenv("FENCED_TEST_PGPOOL"))
	if err != nil {
		return nil, err
	}
	c, err := newChild("pgpool")
	if err != nil {
		return nil, err
	}
	config := filepath.Join(c.dir.path, "pgpool.conf")
	if err := os.WriteFile(config, []byte(pgpoolConfig(c, backends, settings)), 0o600); err != nil {
		return nil, errors.Join(err, c.discard())
	}
	c.command = func() *exec.Cmd { return command(c.dir.path, nil, bin, "--dont-detach", "--config-file", config) }
	c.quit = os.Interrupt // ends its children at once, and removes the shared memory
	return c.startOnce()
}

// pgpoolConfig keeps all files in the server's folder, and leaves load balancing at its defaults.
func pgpoolConfig(c *child, backends, settings []string) string {
	dir := c.dir.path
	lines := []string{
		"listen_addresses = '127.0.0.1'",
		"port = " + strconv.Itoa(c.port.Number),
		"unix_socket_directories = '" + dir + "'",
		"socket_dir = '" + dir + "'", // before version 4.4
		"pcp_listen_addresses = ''",
		"pcp_socket_dir = '" + dir + "'",
		"pid_file_name = '" + filepath.Join(dir, "pid") + "'",
		"logdir = '" + dir + "'",
		"pool_passwd = ''",
		"sr_check_user = 'postgres'",
		"num_init_children = 8",
	}
	for i, addr := range backends {
		host, port, _ := net.SplitHostPort(addr)
		lines = append(lines,
			fmt.Sprintf("backend_hostname%d = '%s'", i, host),
			fmt.Sprintf("backend_port%d = %s", i, port),
			fmt.Sprintf("backend_weight%d = 1", i),
		)
	}
	return strings.Join(append(lines, settings...), "\n") + "\n"
}
