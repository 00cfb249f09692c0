package faults_test

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/fenced-go/fenced/test/faults"
)

// calls returns the ways in which a worker takes its locks.
func (s faultSetup) calls() []faults.Call {
	// With a separate database handle for claims, DoTx and nested locks can need extra setup (see
	// postgres.NewSQL). So leave them out.
	if s.ClaimHandle {
		return []faults.Call{faults.CallAcquire, faults.CallDo}
	}
	calls := []faults.Call{faults.CallAcquire, faults.CallDo, faults.CallDoMany, faults.CallNested}
	if s.Postgres != "" || s.MySQL != "" {
		calls = append(calls, faults.CallDoTx)
	}
	if s.Protected {
		calls = append(calls, faults.NoLock)
	}
	return calls
}

// methods returns the ways in which a worker can write, given how it took its lock.
func (s faultSetup) methods(call faults.Call) []faults.Method {
	switch {
	case call == faults.CallDoTx:
		return []faults.Method{faults.Transaction}
	case s.Client == faults.S3:
		return []faults.Method{faults.Put}
	case s.Client != faults.PgxPool:
		return []faults.Method{faults.Statement, faults.Transaction}
	// The methods of postgres.Store need a fence, so only a Repo can write without a lock.
	case call == faults.NoLock:
		return []faults.Method{faults.RepoStatement, faults.RepoTx}
	}
	return []faults.Method{faults.Statement, faults.Transaction, faults.Batch, faults.RepoStatement, faults.RepoTx}
}

func (s faultSetup) paths(calls ...faults.Call) (paths []faults.Path) {
	for _, call := range calls {
		for _, method := range s.methods(call) {
			paths = append(paths, faults.Path{Client: s.Client, Call: call, Method: method})
		}
	}
	return paths
}

// nextPath chooses how to do the next write. It prefers ways that the worker has not covered yet,
// so that even a short run covers them all.
func (w *faultWorker) nextPath(r *rand.Rand, call faults.Call) faults.Path {
	paths := w.paths(call)
	w.mu.Lock()
	defer w.mu.Unlock()
	uncovered := slices.DeleteFunc(slices.Clone(paths), func(p faults.Path) bool { return w.covered[p] })
	if len(uncovered) > 0 {
		return pick(r, uncovered)
	}
	return pick(r, paths)
}

func (w *faultWorker) markCovered(path faults.Path) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.covered[path] = true
}

func pick[T any](r *rand.Rand, from []T) T { return from[r.IntN(len(from))] }

// expectPaths requires the run to cover every way in which this worker can write.
func (r *faultRun) expectPaths(s faultSetup) {
	for _, path := range s.paths(s.calls()...) {
		if !slices.Contains(r.paths, path) {
			r.paths = append(r.paths, path)
		}
	}
}

// wantCoverage waits until the workers have written successfully in every way that r.paths lists.
// On a slow machine, that can take longer than the faults.
func (r *faultRun) wantCoverage() {
	r.Helper()
	deadline := time.Now().Add(patience)
	for !r.Failed() {
		uncovered := r.history.Uncovered(r.paths)
		if len(uncovered) == 0 {
			return
		}
		if time.Now().After(deadline) {
			r.Errorf("these paths have not worked once in %v without faults: %q", patience, uncovered)
			r.tellLastWrites(uncovered)
		}
		rest(r.Context(), 20*time.Millisecond)
	}
}

func (r *faultRun) tellLastWrites(paths []faults.Path) {
	r.Helper()
	last := make(map[faults.Path]*faults.Op)
	for _, o := range r.history.Ops() {
		if o.Result != faults.Never && slices.Contains(paths, o.Path) {
			last[o.Path] = o
		}
	}
	for _, o := range last {
		r.Log(o)
	}
}
