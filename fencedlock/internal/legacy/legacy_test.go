package legacy

import (
	"context"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedlock/internal/clock"
)

// eagerBackend renews every lock. Like a quorum, it calls OnRenewed before Renew returns.
type eagerBackend struct{ backend.Backend }

func (eagerBackend) Renew(_ context.Context, reqs []backend.RenewRequest) (results []backend.Result[backend.Status]) {
	for _, req := range reqs {
		if req.OnRenewed != nil {
			req.OnRenewed()
		}
		results = append(results, backend.Result[backend.Status]{Reply: backend.Renewed})
	}
	return results
}

func TestRenewalDoesNotCountWithoutTheLegacyKey(t *testing.T) {
	t.Parallel()
	b := New(eagerBackend{}, "fenced:", backendtest.NewMemory(), "old:", clock.New())
	lock := backend.LockRef{
		Owner:   backend.NewOwner("fenced:", "r"),
		FenceID: 1,
		Legacy:  backend.LegacyKey{FenceID: 1, Session: b.NewKeySession()},
	}
	req := backend.RenewRequest{LockRef: lock, TTL: time.Second, OnRenewed: func() { t.Error("the lease was extended") }}
	if got := b.Renew(t.Context(), []backend.RenewRequest{req})[0]; got.Reply != backend.Absent {
		t.Errorf("got %+v, want Absent", got)
	}
}
