package redisstore

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

func checkWarnings(tb testing.TB, server *testenv.Redis) string {
	tb.Helper()
	var log strings.Builder
	s := openWith(tb, redis.NewClient(&redis.Options{Addr: server.Addr()}), &Options{Logger: slog.New(slog.NewTextHandler(&log, nil))})
	wantErr(tb, s.Check(tb.Context()), nil)
	return log.String()
}

func TestCheckWarnsOfLostClaims(t *testing.T) {
	t.Parallel()
	server := testenv.NewRedis(t, "--repl-diskless-sync-delay", "0")
	for _, step := range []struct{ command, want string }{
		{"PING", "no append-only file: a crash can lose claims, and so readmit stale holders"},
		{"CONFIG SET appendonly yes", "appendfsync is everysec"},
		{"CONFIG SET appendfsync always no-appendfsync-on-rewrite yes", "no-appendfsync-on-rewrite"},
		{"CONFIG SET no-appendfsync-on-rewrite no", ""},
		{"ACL SETUSER default -config", "appendfsync cannot be read"},
	} {
		server.Do(t, strings.Fields(step.command)...)
		if got := checkWarnings(t, server); !strings.Contains(got, step.want) || strings.Count(got, "level=WARN") != min(len(step.want), 1) {
			t.Errorf("after %s: got %q, want %q", step.command, got, step.want)
		}
	}
	replica := testenv.NewRedis(t)
	host, port, _ := strings.Cut(server.DirectAddr(), ":")
	replica.Do(t, "REPLICAOF", host, port)
	if got := checkWarnings(t, replica); !strings.Contains(got, "is a replica") {
		t.Errorf("at a replica: got %q, want a warning with %q", got, "is a replica")
	}
	testenv.Eventually(t, time.Minute, "the primary warns of failovers", func() bool {
		return strings.Contains(checkWarnings(t, server), "a failover can lose claims")
	})
}

// Not parallel: it replaces the default logger.
func TestCheckWarnsByDefault(t *testing.T) {
	var log strings.Builder
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
	wantErr(t, claimed(t, testenv.NewRedis(t)).Check(t.Context()), nil)
	if !strings.Contains(log.String(), "name=persistence") {
		t.Errorf("got the log %q, want name=persistence in it", log.String())
	}
}

func TestCheckFindsMissingRights(t *testing.T) {
	t.Parallel()
	server := testenv.NewRedis(t)
	server.Do(t, "ACL", "SETUSER", "default", "resetkeys", "~app:*")
	if got := checkWarnings(t, server); !strings.Contains(got, "fencedstore:*") {
		t.Errorf("got %q, want a warning that names the keys", got)
	}
	server.Do(t, "ACL", "SETUSER", "default", "allkeys", "-@scripting")
	if err := open(t, redis.NewClient(&redis.Options{Addr: server.Addr()}), "").Check(t.Context()); !redis.HasErrorPrefix(err, "NOPERM") {
		t.Errorf("got %v, want NOPERM", err)
	}
}

// hidden hides the client's concrete type, as go-redis' AutoPipeliner does.
type hidden struct{ redis.UniversalClient }

func TestCheckFailsIfItCannotSeeEveryPrimary(t *testing.T) {
	t.Parallel()
	several := testenv.Addrs(testenv.NewRedisCluster(t, 3)...)
	lone := testenv.Addrs(testenv.NewRedisCluster(t, 1)...)
	for name, c := range map[string]struct {
		client redis.UniversalClient
		want   error
	}{
		"a hidden Cluster":        {hidden{redis.NewClusterClient(&redis.ClusterOptions{Addrs: several})}, fencedstore.ErrInvalidArgument},
		"a hidden Cluster of one": {hidden{redis.NewClusterClient(&redis.ClusterOptions{Addrs: lone})}, nil},
		"a hidden server":         {hidden{redis.NewClient(&redis.Options{Addr: testenv.NewRedis(t).Addr()})}, nil},
		"a client of one node":    {redis.NewClient(&redis.Options{Addr: several[0]}), nil},
	} {
		t.Run(name, func(t *testing.T) {
			s := openWith(t, c.client, &Options{Logger: slog.New(slog.DiscardHandler)})
			wantErr(t, s.Check(t.Context()), c.want)
			_, err := s.CheckDurability(t.Context())
			wantErr(t, err, c.want)
		})
	}
}
