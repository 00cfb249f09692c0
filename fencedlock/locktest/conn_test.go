package locktest_test

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

func TestLongPipelineGetsItsRepliesInOrder(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := locktest.Start(t)
		padding := strings.Repeat(" ", 1000)
		pipeline := s.Client(t).Pipeline()
		var replies []*redis.StringCmd
		for i := range 500 {
			replies = append(replies, pipeline.Echo(t.Context(), strconv.Itoa(i)+padding))
		}
		if _, err := pipeline.Exec(t.Context()); err != nil {
			t.Fatal(err)
		}
		for i, reply := range replies {
			if got := strings.TrimSpace(reply.Val()); got != strconv.Itoa(i) {
				t.Fatalf("reply %d is %q, want its own number", i, got)
			}
		}
	})
}

func TestSubscriberThatDoesNotReadBlocksNoPublisher(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := locktest.Start(t)
		rdb := s.Client(t)
		sub := rdb.Subscribe(t.Context(), "news")
		defer func() { _ = sub.Close() }()
		if _, err := sub.Receive(t.Context()); err != nil {
			t.Fatal(err)
		}
		for range 10 {
			if heard, err := rdb.Publish(t.Context(), "news", "text").Result(); heard != 1 {
				t.Fatalf("got %d subscribers and %v, want one", heard, err)
			}
		}
	})
}

func TestConcurrentFirstCallsOfAddrLeadToTheServerOfClient(t *testing.T) {
	t.Parallel()
	s := locktest.Start(t)
	const clients = 8
	var calls sync.WaitGroup
	for range clients {
		calls.Go(func() {
			rdb := redis.NewClient(&redis.Options{Addr: s.Addr()})
			defer func() { _ = rdb.Close() }()
			if err := rdb.Eval(t.Context(), "return redis.call('INCR', KEYS[1])", []string{"calls"}).Err(); err != nil {
				t.Error(err)
			}
		})
	}
	calls.Wait()
	if got, err := s.Client(t).Get(t.Context(), "calls").Int(); got != clients {
		t.Errorf("got %d and %v, want %d", got, err, clients)
	}
}

func TestPortWorksWithOnlyFIPSAlgorithms(t *testing.T) {
	t.Parallel()
	if verdict, output := testenv.RunTest(t, "TestConcurrentFirstCallsOfAddrLeadToTheServerOfClient", "GODEBUG=fips140=only"); verdict == testenv.Fail {
		t.Error(output)
	}
}

func TestClosedServerRefusesAQuorumUnderItsAddr(t *testing.T) {
	t.Parallel()
	servers := []*locktest.Server{locktest.Start(t), locktest.Start(t), locktest.Start(t)}
	var nodes []redis.UniversalClient
	for _, s := range servers {
		nodes = append(nodes, s.Client(t))
		s.Close()
	}
	l, err := fencedlock.NewQuorum(nodes, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	_, err = l.TryAcquire(t.Context(), resource, nil)
	quorum, ok := errors.AsType[*fencedlock.QuorumError](err)
	if !ok || len(quorum.Nodes) == 0 {
		t.Fatalf("got %v, want a QuorumError with nodes", err)
	}
	addrs := map[string]bool{servers[0].Addr(): true, servers[1].Addr(): true, servers[2].Addr(): true}
	for _, node := range quorum.Nodes {
		if !addrs[node.Node] {
			t.Errorf("got the node %q, want one of %v", node.Node, addrs)
		}
		// Only a failed dial tells a Locker that its command was not sent.
		if op, ok := errors.AsType[*net.OpError](node.Err); !ok || op.Op != "dial" || !errors.Is(op, syscall.ECONNREFUSED) {
			t.Errorf("got %v, want a refused dial", node.Err)
		}
	}
}

func TestAcquireAfterCloseHasACertainOutcome(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := locktest.Start(t)
		l := s.Locker(t, nil)
		if err := acquire(t, l, resource).Release(t.Context()); err != nil { // leaves an idle connection
			t.Fatal(err)
		}
		s.Close()
		_, err := l.TryAcquire(t.Context(), resource, nil)
		if !errors.Is(err, fencedlock.ErrUnavailable) || errors.Is(err, fencedstore.ErrUnknownOutcome) {
			t.Errorf("got %v, want ErrUnavailable without an unknown outcome", err)
		}
	})
}

func TestCloseEndsABlockingCommand(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := locktest.Start(t)
		time.AfterFunc(time.Second, s.Close)
		if err := s.Client(t).BLPop(t.Context(), 0, "empty").Err(); err == nil {
			t.Error("got an element, want an error")
		}
	})
}

func TestCloseCutsConnectionsThatAreOpening(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for range 20 {
			s := locktest.Start(t)
			rdb := s.Client(t)
			var commands sync.WaitGroup
			for range 4 {
				commands.Go(func() { _ = rdb.Ping(t.Context()).Err() })
			}
			commands.Go(s.Close)
			commands.Wait()
			if err := rdb.Ping(t.Context()).Err(); err == nil {
				t.Fatal("the server answers after Close")
			}
		}
	})
}

func TestCloseCutsCommandsThatAreUnderWay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for range 50 {
			s := locktest.Start(t)
			rdb := s.Client(t)
			var answered, commands sync.WaitGroup
			for _, args := range [][]any{{"info"}, {"eval", "return redis.call('incr', 'n')", 0}, {"eval", "return redis.call('ping')", 0}} {
				answered.Add(1)
				commands.Go(func() {
					err := rdb.Do(t.Context(), args...).Err()
					answered.Done()
					for err == nil {
						err = rdb.Do(t.Context(), args...).Err()
					}
					if _, isReply := errors.AsType[redis.Error](err); isReply {
						t.Errorf("got the reply %v, want a broken connection", err)
					}
				})
			}
			answered.Wait()
			s.Close()
			commands.Wait()
		}
	})
}

func TestCloseDuringACallIsAnOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for range 20 {
			s := locktest.Start(t)
			l := s.Locker(t, &fencedlock.Options{MaxOutage: time.Second, Logger: slog.New(slog.DiscardHandler)})
			var answered, calls sync.WaitGroup
			for name, call := range map[string]func() error{
				"Check": func() error {
					_, err := l.Check(t.Context())
					return err
				},
				"Do": func() error {
					return l.Do(t.Context(), resource, nil, func(context.Context, fencedstore.Fence) error { return nil })
				},
				"Inspect": func() error {
					_, err := l.Inspect(t.Context(), resource)
					return err
				},
			} {
				answered.Add(1)
				calls.Go(func() {
					err := call()
					answered.Done()
					for err == nil {
						err = call()
					}
					if !errors.Is(err, fencedlock.ErrUnavailable) || errors.Is(err, fencedlock.ErrConfig) {
						t.Errorf("%s: got %v, want ErrUnavailable", name, err)
					}
				})
			}
			answered.Wait()
			s.Close()
			calls.Wait()
		}
	})
}
