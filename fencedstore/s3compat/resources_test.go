package s3compat_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
)

func TestResources(t *testing.T) {
	t.Parallel()
	s3test.BothServers(t, func(t *testing.T, srv s3test.Server) {
		t.Helper()
		prefix, long := s3test.FreshPrefix(), strings.Repeat("é", 200)
		s := s3test.Open(t, srv, &s3compat.Options{Prefix: prefix})
		all := []string{".hidden", "100%", "billing", "billing/2026-11", "billing/2026-12", "~probe", long + "1", long + "2"}
		for _, name := range all {
			s3test.Claim(t, s, fencedstore.Fence{Resource: name, ID: 1, Holder: s3test.Alice})
		}
		s3test.Claim(t, s3test.Open(t, srv, &s3compat.Options{Prefix: prefix + "/nested"}), s3test.By(s3test.Alice, 5))
		orphan(t, srv, prefix+"/~probe/LEFT")
		for begin, want := range map[string][]string{"": all, "billing/": all[3:5], ".": all[:1], long + "2": all[7:], "none": nil} {
			if got, err := s.Resources(t.Context(), begin); err != nil || !slices.Equal(got, want) {
				t.Errorf("%.20q: got %.20q, %v, want %.20q", begin, got, err, want)
			}
		}
	})
}
