package faults_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/test/containers"
	"github.com/fenced-go/fenced/test/faults"
)

// In these tests, workers keep locking and writing while random faults hit the servers and the
// network. The recorded history is then checked for violations. See docs/internals/testing.md.

// ownWays gives each worker its own proxy to a server, so that a fault can cut off a single worker.
func ownWays(r *faultRun, to, addr string) []*testenv.Proxy {
	r.Helper()
	ways := make([]*testenv.Proxy, crewSize)
	for i := range ways {
		p, err := testenv.NewProxy(addr)
		if err != nil {
			r.Fatal(err)
		}
		r.Cleanup(func() { _ = p.Close() })
		r.harm(networkFaults(fmt.Sprintf("w%d's way to %s", i, to), p)...)
		ways[i] = p
	}
	return ways
}

func TestFaultsOnOneRedisAndPostgres(t *testing.T) {
	t.Parallel()
	r := newFaultRun(t)
	clock := testenv.NewClock(t)
	redis, postgres := testenv.NewRedisWithClock(t, clock), testenv.NewPostgres(t)
	db := r.withPostgres(postgres)
	r.harm(processFaults(t, "redis", redis)...)
	r.harm(memoryFaults(t, "redis", redis, clock, r.resources)...)
	toRedis := ownWays(r, "redis", redis.DirectAddr())
	toPostgres := ownWays(r, "postgres", postgres.DirectAddr())
	r.crew(func(i int, s *faultSetup) {
		s.Redis = []string{toRedis[i].Addr()}
		s.Postgres = atAddr(t, s.Postgres, toPostgres[i].Addr())
	})
	r.run()
	r.judge(journal(t, postgres, db))
}

func TestFaultsOnSentinelsAndPostgres(t *testing.T) {
	t.Parallel()
	r := newFaultRun(t)
	group, postgres := testenv.NewSentinels(t, 2, 3), testenv.NewPostgres(t)
	db := r.withPostgres(postgres)
	r.protectPostgres(postgres, db)
	nodes := append([]*testenv.Redis{group.Master}, group.Replicas...)
	r.harmTogether("redis", nodes)
	r.failOver(nodes, func() string { return masterOf(group) },
		append(processFaults(t, "the master", group.Master), cutOff("the master", group.Master.Proxy))...)
	toPostgres := ownWays(r, "postgres", postgres.DirectAddr())
	r.setup.Redis, r.setup.Master = testenv.Addrs(group.Sentinels...), testenv.SentinelMaster
	r.crew(func(i int, s *faultSetup) { s.Postgres = atAddr(t, s.Postgres, toPostgres[i].Addr()) })
	// This worker keeps using the original master after a failover, like a client on the wrong side
	// of a network partition.
	r.start("stray", func(s *faultSetup) {
		s.Redis, s.Master = []string{group.Master.DirectAddr()}, ""
		s.Client = faults.PgxPool
	}).odd = true
	r.run()
	r.judge(journal(t, postgres, db))
}

// The node that serves one resource fails over to its replica. The other resource's slot migrates
// between the remaining nodes.
func TestFaultsOnClusterAndPostgres(t *testing.T) {
	t.Parallel()
	r := newFaultRun(t)
	moving, followed := r.resources[0], r.resources[1]
	nodes, postgres := testenv.NewRedisCluster(t, 3), testenv.NewPostgres(t)
	db := r.withPostgres(postgres)
	i := ownerOf(t, nodes, followed)
	pair := []*testenv.Redis{nodes[i], testenv.AddReplica(t, nodes, i)}
	others := slices.Delete(slices.Clone(nodes), i, i+1)
	r.harmTogether("redis", append(pair, others...))
	r.harm(slotMoves(t, others, moving)...)
	r.failOver(pair, func() string { return sentTo(others[0], followed) }, processFaults(t, "the primary", pair[0])...)
	toPostgres := ownWays(r, "postgres", postgres.DirectAddr())
	r.setup.Redis, r.setup.Cluster = testenv.Addrs(nodes...), true
	r.crew(func(i int, s *faultSetup) { s.Postgres = atAddr(t, s.Postgres, toPostgres[i].Addr()) })
	r.run()
	r.judge(journal(t, postgres, db))
}

func TestFaultsOnAFullDisk(t *testing.T) {
	t.Parallel()
	r := newFaultRun(t)
	disk := testenv.NewDisk(t, 64<<20)
	redis, postgres := testenv.NewRedis(t), testenv.NewPostgresOnDisk(t, disk)
	db := r.withPostgres(postgres)
	// Pad the rows, so that the tables soon need more disk space.
	postgres.Do(t, db, "ALTER TABLE journal ADD filler text NOT NULL DEFAULT repeat('x', 900)")
	postgres.Do(t, db, "ALTER TABLE register ADD filler text NOT NULL DEFAULT repeat('x', 900)")
	r.harm(faults.Fault{
		Name: "fill the disk", Lane: "postgres", Longest: long,
		Begin: func() { disk.Fill(t) }, End: func() { disk.Free(t) },
	})
	r.harm(processFaults(t, "redis", redis)...)
	r.setup.Redis = []string{redis.Addr()}
	r.crew(nil)
	r.run()
	r.judge(journal(t, postgres, db))
}

func TestFaultsOnMySQL(t *testing.T) {
	t.Parallel()
	r := newFaultRun(t)
	server := testenv.NewMySQL(t)
	db := r.withMySQL(server)
	r.runOnMySQL(server)
	r.judge(journal(t, server, db))
}

func TestFaultsOnAProtectedMySQLTable(t *testing.T) {
	t.Parallel()
	r := newFaultRun(t)
	server := testenv.NewMySQL(t)
	db := r.withMySQL(server)
	r.protectMySQL()
	r.runOnMySQL(server)
	r.judge(journal(t, server, db))
}

func (r *faultRun) runOnMySQL(server *testenv.MySQL) {
	r.Helper()
	redis := testenv.NewRedis(r)
	r.harm(processFaults(r.T, "redis", redis)...)
	r.harm(memoryFaults(r.T, "redis", redis, nil, r.resources)...)
	toMySQL := ownWays(r, "mysql", server.DirectAddr())
	r.setup.Redis = []string{redis.Addr()}
	r.crew(func(i int, s *faultSetup) { s.MySQL = mysqlAtAddr(r.T, s.MySQL, toMySQL[i].Addr()) })
	r.run()
}

func TestFaultsOnS3(t *testing.T) {
	t.Parallel()
	r := newFaultRun(t)
	redis, store := testenv.NewRedis(t), testenv.NewS3(t)
	r.harm(processFaults(t, "redis", redis)...)
	r.harm(memoryFaults(t, "redis", redis, nil, r.resources)...)
	r.harm(processFaults(t, "s3", store)...)
	toRedis := ownWays(r, "redis", redis.DirectAddr())
	toS3 := ownWays(r, "s3", strings.TrimPrefix(store.DirectURL(), "http://"))
	direct := s3Setup{store.DirectURL(), store.Bucket, store.AccessKey, store.SecretKey}
	r.setup.S3 = direct
	r.crew(func(i int, s *faultSetup) {
		s.Redis = []string{toRedis[i].Addr()}
		s.S3.URL = "http://" + toS3[i].Addr()
	})
	r.run()
	r.judge(chains(t, direct, r.history.Ops(), r.names()))
}

// The servers run in containers, which are paused, killed and disconnected from their network.
func TestContainerFaults(t *testing.T) {
	t.Parallel()
	r := newFaultRun(t)
	redis, postgres := containers.NewRedis(t), containers.NewPostgres(t)
	db := r.withPostgres(postgres)
	r.harm(processFaults(t, "redis", redis)...)
	r.harm(containerFaults(t, "redis", redis)...)
	r.harm(containerFaults(t, "postgres", postgres)...)
	r.setup.Redis = []string{redis.Addr()}
	r.crew(nil)
	r.run()
	r.judge(journal(t, postgres, db))
}
