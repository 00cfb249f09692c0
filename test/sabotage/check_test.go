package sabotage_test

import (
	"os/exec"
	"path"
	"slices"
	"strings"
	"testing"
)

// The fault suite is too slow for make check, so rows that only it catches are left out.
func TestMakeCheckRunsAPackageThatCatchesEachSabotage(t *testing.T) {
	t.Parallel()
	for _, s := range sabotages {
		quick := slices.DeleteFunc(slices.Clone(s.caught), func(c catch) bool { return c.pkg == faultsPkg })
		if len(quick) == 0 {
			continue
		}
		cmd := exec.CommandContext(t.Context(), "../tested-by.sh")
		cmd.Stdin = strings.NewReader(s.file + "\n")
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		tested := strings.Fields(string(out))
		if !slices.ContainsFunc(quick, func(c catch) bool { return slices.Contains(tested, path.Clean(c.pkg)) }) {
			t.Errorf("%s: test/tested-by.sh gives %v for %s, want one of %v", s.name, tested, s.file, quick)
		}
	}
}
