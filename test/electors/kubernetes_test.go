package electors_test

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"

	coordination "k8s.io/api/coordination/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	leases "k8s.io/client-go/kubernetes/typed/coordination/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"

	"github.com/fenced-go/fenced/fencedstore/leader"
)

func confirmLease(lock *resourcelock.LeaseLock) leader.ConfirmFunc {
	var term *coordination.Lease // as first confirmed
	return func(ctx context.Context) (bool, error) {
		lease, err := lock.Client.Leases(lock.LeaseMeta.Namespace).Get(ctx, lock.LeaseMeta.Name, meta.GetOptions{})
		if err != nil || lease.Spec.HolderIdentity == nil || *lease.Spec.HolderIdentity != lock.Identity() {
			return false, err
		}
		if term == nil {
			term = lease
		}
		return lease.Spec.AcquireTime.Equal(term.Spec.AcquireTime), nil // it was not lost and taken again
	}
}

// fakeLeaseAPI stands in for kube-apiserver. It keeps one Lease, and enforces its resourceVersion.
func fakeLeaseAPI(tb testing.TB) string {
	tb.Helper()
	var mu sync.Mutex
	var stored coordination.Lease
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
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
	}))
	tb.Cleanup(server.Close)
	return server.URL
}

func newLeaseLock(t *testing.T, url string) *resourcelock.LeaseLock {
	t.Helper()
	client, err := leases.NewForConfig(&rest.Config{Host: url, ContentConfig: rest.ContentConfig{ContentType: "application/json"}})
	must(t, err)
	return &resourcelock.LeaseLock{
		Client: client, LeaseMeta: meta.ObjectMeta{Namespace: "default", Name: "scheduler"},
		LockConfig: resourcelock.ResourceLockConfig{Identity: rand.Text()},
	}
}

func TestKubernetesLeaseOnAFakeAPI(t *testing.T) {
	t.Parallel()
	stoppedLeaderIsRefused(t, fakeLeaseAPI, func(ctx context.Context, url string, fencer *leader.Fencer, work workFunc) error {
		lock, elected := newLeaseLock(t, url), make(chan struct{})
		go leaderelection.RunOrDie(ctx, leaderelection.LeaderElectionConfig{
			Lock: lock, LeaseDuration: ttl, RenewDeadline: ttl * 3 / 4, RetryPeriod: ttl / 8,
			Callbacks: leaderelection.LeaderCallbacks{OnStartedLeading: func(context.Context) { close(elected) }, OnStoppedLeading: func() {}},
		})
		select {
		case <-elected:
		case <-ctx.Done():
		}
		return fencer.Do(ctx, confirmLease(lock), work) // ctx outlives the term, so only confirmLease can end it
	})
}

func TestRegainedLeaseIsAnotherTerm(t *testing.T) {
	t.Parallel()
	lock := newLeaseLock(t, fakeLeaseAPI(t))
	confirm := confirmLease(lock)
	for i, acquire := range []func(context.Context, resourcelock.LeaderElectionRecord) error{lock.Create, lock.Update} {
		must(t, acquire(t.Context(), resourcelock.LeaderElectionRecord{HolderIdentity: lock.Identity(), AcquireTime: meta.Now()}))
		if leading, err := confirm(t.Context()); err != nil || leading != (i == 0) {
			t.Errorf("term %d: got %v, %v", i, leading, err)
		}
	}
}
