package electors_test

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	coordination "k8s.io/api/coordination/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	leases "k8s.io/client-go/kubernetes/typed/coordination/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/leader"
	"github.com/fenced-go/fenced/fencedstore/memstore"
)

// leadWithLease wins a Kubernetes Lease, and runs work for one term. docs/quorum.md shows how to
// call it. Give each process a random identity.
//
// When ctx ends, it resigns without waiting for work to return. The store refuses late writes once
// the next leader has claimed.
func leadWithLease(ctx context.Context, lock *resourcelock.LeaseLock, fencer *leader.Fencer, work workFunc) error {
	var running sync.WaitGroup
	defer running.Wait()
	// client-go keeps renewing the Lease until its context ends, so cancel ctx on return.
	ctx, resign := context.WithCancel(ctx)
	defer resign() // if the release fails, the Lease expires
	elected := make(chan struct{})
	elector, err := leaderelection.NewLeaderElector(leaderelection.LeaderElectionConfig{
		Lock: lock, LeaseDuration: ttl, RenewDeadline: ttl * 2 / 3, RetryPeriod: ttl / 8, ReleaseOnCancel: true,
		Callbacks: leaderelection.LeaderCallbacks{
			OnStartedLeading: func(context.Context) { close(elected) },
			OnStoppedLeading: resign,
		},
	})
	if err != nil {
		return err
	}
	running.Go(func() { elector.Run(ctx) })
	select {
	case <-elected:
		return fencer.Do(ctx, confirmLease(lock), work)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// confirmLease asks the API server whether this candidate is still the leader. IsLeader and
// informers would read a cache, which may be stale.
func confirmLease(lock *resourcelock.LeaseLock) leader.ConfirmFunc {
	var term *coordination.Lease // the Lease at the first confirmation
	return func(ctx context.Context) (bool, error) {
		lease, err := lock.Client.Leases(lock.LeaseMeta.Namespace).Get(ctx, lock.LeaseMeta.Name, meta.GetOptions{})
		if err != nil || lease.Spec.HolderIdentity == nil || *lease.Spec.HolderIdentity != lock.Identity() {
			return false, err
		}
		if term == nil {
			term = lease
		}
		// A different AcquireTime means that the Lease was lost and acquired again.
		return lease.Spec.AcquireTime.Equal(term.Spec.AcquireTime), nil
	}
}

// fakeLeaseAPI stands in for kube-apiserver. It keeps one Lease, and enforces its resourceVersion.
func fakeLeaseAPI(tb testing.TB) string {
	tb.Helper()
	return serve(tb, leaseHandler())
}

func serve(tb testing.TB, h http.Handler) string {
	tb.Helper()
	server := httptest.NewServer(h)
	tb.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

func leaseHandler() http.Handler {
	var mu sync.Mutex
	var stored coordination.Lease
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var sent coordination.Lease
		isWrite := json.NewDecoder(r.Body).Decode(&sent) == nil
		mu.Lock()
		defer mu.Unlock()
		switch {
		case r.Method != http.MethodPost && stored.ResourceVersion == "":
			w.WriteHeader(http.StatusNotFound)
			return
		case isWrite && sent.ResourceVersion != stored.ResourceVersion:
			w.WriteHeader(http.StatusConflict)
			return
		case isWrite:
			stored = sent
			stored.ResourceVersion = rand.Text()
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(stored)
	})
}

func newLeaseLock(t *testing.T, addr string) *resourcelock.LeaseLock {
	t.Helper()
	client, err := leases.NewForConfig(&rest.Config{Host: "http://" + addr, ContentType: "application/json"})
	must(t, err)
	return &resourcelock.LeaseLock{
		Client: client, LeaseMeta: meta.ObjectMeta{Namespace: "default", Name: "scheduler"},
		LockConfig: resourcelock.ResourceLockConfig{Identity: rand.Text()},
	}
}

func TestKubernetesLeaseOnAFakeAPI(t *testing.T) {
	t.Parallel()
	stoppedLeaderIsRefused(t, fakeLeaseAPI, func(ctx context.Context, addr string, fencer *leader.Fencer, work workFunc) error {
		lock, elected := newLeaseLock(t, addr), make(chan struct{})
		go leaderelection.RunOrDie(ctx, leaderelection.LeaderElectionConfig{
			Lock: lock, LeaseDuration: ttl, RenewDeadline: ttl * 3 / 4, RetryPeriod: ttl / 8,
			Callbacks: leaderelection.LeaderCallbacks{OnStartedLeading: func(context.Context) { close(elected) }, OnStoppedLeading: func() {}},
		})
		select {
		case <-elected:
		case <-ctx.Done():
		}
		// ctx outlives the term, so only confirmLease can stop a deposed leader.
		return fencer.Do(ctx, confirmLease(lock), work)
	})
}

func TestRegainedLeaseIsAnotherTerm(t *testing.T) {
	t.Parallel()
	lock := newLeaseLock(t, fakeLeaseAPI(t))
	confirm := confirmLease(lock)
	for i, acquire := range []func(context.Context, resourcelock.LeaderElectionRecord) error{lock.Create, lock.Update} {
		must(t, acquire(t.Context(), resourcelock.LeaderElectionRecord{HolderIdentity: lock.Identity(), AcquireTime: meta.Now()}))
		if leading, err := confirm(t.Context()); err != nil || leading != (i == 0) {
			t.Errorf("term %d: got leading %t, %v; want %t and no error", i, leading, err, i == 0)
		}
	}
}

func TestLeaseRecipeRecovers(t *testing.T) {
	t.Parallel()
	recovers(t, func(t *testing.T) string { t.Helper(); return fakeLeaseAPI(t) }, func(t *testing.T, addr, _ string) recipe {
		t.Helper()
		lock := newLeaseLock(t, addr)
		return func(ctx context.Context, fencer *leader.Fencer, work workFunc) error {
			return leadWithLease(ctx, lock, fencer, work)
		}
	})
}

func TestLeaseRecipeOutlastsA500AndReleases(t *testing.T) {
	t.Parallel()
	var reads atomic.Int32
	api := leaseHandler()
	lock := newLeaseLock(t, serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Fail the second GET, which comes from confirmLease. leadWithLease must still succeed.
		if r.Method == http.MethodGet && reads.Add(1) == 2 {
			w.WriteHeader(http.StatusInternalServerError)
			return
		}
		api.ServeHTTP(w, r)
	})))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	store := memstore.New()
	fencer, err := leader.New("scheduler", []fencedstore.Claimer{store}, nil)
	must(t, err)
	must(t, leadWithLease(ctx, lock, fencer, func(ctx context.Context, f fencedstore.Fence) error {
		return store.Write(ctx, f, "plan", []byte("done"))
	}))
	record, _, err := lock.Get(ctx)
	must(t, err)
	if record.HolderIdentity != "" {
		t.Errorf("%s still holds the Lease", record.HolderIdentity)
	}
}
