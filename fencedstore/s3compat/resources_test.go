package s3compat_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
)

func TestResources(t *testing.T) {
	t.Parallel()
	bothServers(t, func(t *testing.T, srv server) {
		t.Helper()
		prefix, long := freshPrefix(), strings.Repeat("é", 200)
		s := open(t, srv, &s3compat.Options{Prefix: prefix})
		all := []string{".hidden", "100%", "billing", "billing/2026-11", "billing/2026-12", "~probe", long + "1", long + "2"}
		for _, name := range all {
			claim(t, s, fencedstore.Fence{Resource: name, ID: 1, Holder: alice})
		}
		claim(t, open(t, srv, &s3compat.Options{Prefix: prefix + "/nested"}), by(alice, 5))
		orphan(t, srv, prefix+"/~probe/LEFT")
		for begin, want := range map[string][]string{"": all, "billing/": all[3:5], ".": all[:1], long + "2": all[7:], "none": nil} {
			if got, err := s.Resources(t.Context(), begin); err != nil || !slices.Equal(got, want) {
				t.Errorf("%.20q: got %.20q, %v, want %.20q", begin, got, err, want)
			}
		}
	})
}
