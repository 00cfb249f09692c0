package testenv

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

// NewNginx starts nginx as a load balancer with default settings, and returns its URL. upstreams
// are host:port.
func NewNginx(tb testing.TB, upstreams ...string) string {
	tb.Helper()
	return NewNginxWith(tb, "", upstreams...)
}

// NewNginxWith is like [NewNginx], but adds directives to the location block of the configuration.
func NewNginxWith(tb testing.TB, directives string, upstreams ...string) string {
	tb.Helper()
	const config = `daemon off; master_process off; pid pid; error_log stderr; events {}
		http {
			access_log off;
			client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
			upstream replicas { server %s; }
			server { listen %s; location / { proxy_pass http://replicas; %s } }
		}`
	bin, err := exec.LookPath("nginx")
	if err != nil {
		bin = "/usr/sbin/nginx"
	}
	return "http://" + newService(tb, "nginx", bin, func(c *child) (string, []string) {
		return fmt.Sprintf(config, strings.Join(upstreams, "; server "), c.Addr(), directives), []string{"-p", c.dir.path, "-c", "config"}
	})
}

// NewEtcd starts an etcd cluster of one member, and returns its address.
func NewEtcd(tb testing.TB) string {
	tb.Helper()
	return newService(tb, "etcd", "etcd", func(c *child) (string, []string) {
		client, peer := "http://"+c.Addr(), "http://127.0.0.1:"+strconv.Itoa(c.port.Number+busOffset)
		return "", []string{
			"--listen-client-urls", client, "--advertise-client-urls", client,
			"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", "default=" + peer,
		}
	})
}

// NewZooKeeper starts Debian's ZooKeeper standalone, and returns its address. It allows sessions
// of 1 to 10 s. The port opens shortly before the server accepts sessions.
func NewZooKeeper(tb testing.TB) string {
	tb.Helper()
	const jar = "/usr/share/java/zookeeper.jar"
	if _, err := os.Stat(jar); err != nil {
		Missing(tb, "zookeeper", err.Error())
	}
	return newService(tb, "zookeeper", "java", func(c *child) (string, []string) {
		const config = "tickTime=500\ndataDir=%s\nclientPortAddress=127.0.0.1\nclientPort=%d\nadmin.enableServer=false\n"
		return fmt.Sprintf(config, c.dir.path, c.port.Number), []string{"-cp", jar, "org.apache.zookeeper.server.ZooKeeperServerMain", "./config"}
	})
}

// NewPrometheus starts Prometheus with a configuration in YAML, and returns its URL. The port
// opens shortly before the server answers queries.
func NewPrometheus(tb testing.TB, config string) string {
	tb.Helper()
	return "http://" + newService(tb, "prometheus", "prometheus", func(c *child) (string, []string) {
		return config, []string{"--config.file=config", "--storage.tsdb.path=data", "--web.listen-address=" + c.Addr()}
	})
}

// NewPushgateway starts Debian's Prometheus Pushgateway without persistence, and returns its address.
func NewPushgateway(tb testing.TB) string {
	tb.Helper()
	return newService(tb, "pushgateway", "prometheus-pushgateway", func(c *child) (string, []string) {
		return "", []string{"--persistence.file=", "--web.listen-address=" + c.Addr()}
	})
}

// newService runs bin until the test ends, in a folder with the file "config", and waits for its port.
func newService(tb testing.TB, name, bin string, configure func(*child) (config string, args []string)) string {
	tb.Helper()
	s := startFrom(tb, name, local{}, func(Provider) (Server, error) {
		if _, err := lookPath(bin); err != nil {
			return nil, err
		}
		c, err := newChild(name)
		if err != nil {
			return nil, err
		}
		config, args := configure(c)
		if err := os.WriteFile(filepath.Join(c.dir.path, "config"), []byte(config), 0o600); err != nil {
			_ = c.discard()
			return nil, err
		}
		c.command, c.quit = func() *exec.Cmd { return command(c.dir.path, nil, bin, args...) }, os.Kill
		return c.startOnce()
	})
	tb.Cleanup(func() { stopServer(tb, name, s) })
	err := waitReady(s, func() error {
		conn, err := new(net.Dialer).DialContext(context.Background(), "tcp", s.Addr())
		if err != nil {
			return err
		}
		return conn.Close()
	})
	if err != nil {
		tb.Fatalf("testenv: %s: %v", name, err)
	}
	return s.Addr()
}
