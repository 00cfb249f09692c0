package silence_test

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
	migrations "github.com/fenced-go/fenced/migrations/mysql"
)

// site is a test fixture: a Redis server, and a database with the table "done".
type site struct {
	redis *testenv.Redis
	// addr is the database server's host and port. address is the database's URL or DSN.
	addr    string
	address string
	query   func(t *testing.T, query string) [][]string
	// sessions is a query for the number of the database's other sessions.
	sessions string
	// rival is the kind of client that checks afterwards whether a lock is free.
	rival kind
}

const createTable = "CREATE TABLE done (name varchar(200) NOT NULL)"

func newPostgresSite(t *testing.T) site {
	t.Helper()
	server := testenv.NewPostgres(t, "-c", "max_connections=400")
	enableTLS(t, server)
	return newPostgresSiteOn(t, server, testdb.New(t, server))
}

func newPostgresSiteOn(t *testing.T, server *testenv.Postgres, db string) site {
	t.Helper()
	server.Do(t, db, createTable)
	return site{
		redis:    testenv.NewRedis(t),
		addr:     server.DirectAddr(),
		address:  server.DirectURL(db),
		query:    func(t *testing.T, query string) [][]string { t.Helper(); return server.Do(t, db, query) },
		sessions: "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()",
		rival:    pgxPool,
	}
}

func newMySQLSite(t *testing.T) site {
	t.Helper()
	return newMySQLSiteOn(t, testenv.NewMySQL(t, "--max-connections=400"))
}

func newMySQLSiteOn(t *testing.T, server *testenv.MySQL) site {
	t.Helper()
	db := server.NewDatabase(t)
	server.Do(t, db, migrations.UpSQL()+createTable)
	return site{
		redis:    testenv.NewRedis(t),
		addr:     server.DirectAddr(),
		address:  server.DirectDSN(db),
		query:    func(t *testing.T, query string) [][]string { t.Helper(); return server.Do(t, db, query) },
		sessions: "SELECT COUNT(*) FROM information_schema.processlist WHERE db IS NOT NULL AND id <> CONNECTION_ID()",
		rival:    mysqlDriver,
	}
}

func enableTLS(t *testing.T, server *testenv.Postgres) {
	t.Helper()
	public, private, err := ed25519.GenerateKey(nil)
	must(t, err)
	template := &x509.Certificate{NotAfter: time.Now().Add(24 * time.Hour)}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	must(t, err)
	key, err := x509.MarshalPKCS8PrivateKey(private)
	must(t, err)
	server.EnableTLS(t, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}))
}

type route struct{ redis, database string }

func (s site) direct() route { return route{s.redis.DirectAddr(), s.address} }

// proxy starts a proxy in front of the database, or in front of Redis if k.aboutRedis is set. It
// also returns the addresses that lead through the proxy.
func (s site) proxy(t *testing.T, k kind) (*testenv.Proxy, route) {
	t.Helper()
	upstream := s.addr
	if k.aboutRedis {
		upstream = s.redis.DirectAddr()
	}
	proxy, err := testenv.NewProxy(upstream)
	must(t, err)
	t.Cleanup(func() { _ = proxy.Close() })
	through := strings.NewReplacer(upstream, proxy.Addr()).Replace
	return proxy, route{through(s.redis.DirectAddr()), through(s.address)}
}

// hasWrite reports whether the table has a row for name. It fails the test if there are several.
func (s site) hasWrite(t *testing.T, name string) bool {
	t.Helper()
	rows := s.query(t, "SELECT name FROM done WHERE name = '"+name+"'")
	if len(rows) > 1 {
		t.Errorf("the job has written %d rows, want at most one", len(rows))
	}
	return len(rows) > 0
}
