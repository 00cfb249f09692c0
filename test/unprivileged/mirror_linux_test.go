package unprivileged_test

import (
	"net/http"
	"net/http/httptest"
	"path"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
)

// mirror is a fake apt repository with small stubs of the server packages.
type mirror struct {
	*httptest.Server
	requests   atomic.Int64
	refused    atomic.Value // the path that gets status 404
	stalled    atomic.Value // the path that gets no answer
	hasStalled atomic.Bool
}

// newMirror starts a mirror, and makes it u's only apt source. env is passed to make-mirror.sh.
func newMirror(t *testing.T, u *user, env ...string) *mirror {
	t.Helper()
	dir := t.TempDir()
	files := http.FileServer(http.Dir(dir))
	m := &mirror{}
	m.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		m.requests.Add(1)
		switch path.Clean(r.URL.Path) {
		case m.refused.Load():
			http.NotFound(w, r)
		case m.stalled.Load():
			m.hasStalled.Store(true)
			<-r.Context().Done()
		default:
			files.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(m.Close)
	run(t, "env", slices.Concat(env, []string{"testdata/make-mirror.sh", dir, m.URL})...)
	u.env = append(u.env, "APT_CONFIG="+filepath.Join(dir, "etc/config"))
	return m
}
