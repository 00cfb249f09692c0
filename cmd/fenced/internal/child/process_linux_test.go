package child

import "testing"

// A process name in /proc/PID/stat may contain spaces and ")", which must not confuse the parser.
func FuzzParseStat(f *testing.F) {
	f.Add("sleep")
	f.Add("a) S 1 1 1 (\n")
	f.Fuzz(func(t *testing.T, name string) {
		want := process{pid: 12, parent: 3, group: 4, name: name, sameSession: true}
		if got, ok := parseStat("12 ("+name+") S 3 4 5 0 -1\n", 5); !ok || got != want {
			t.Errorf("got %+v, %v, want %+v", got, ok, want)
		}
		if got, ok := parseStat(name, 5); ok && got.pid <= 0 {
			t.Errorf("got %+v, which kill would take for a group", got)
		}
	})
}
