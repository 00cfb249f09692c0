package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
)

// inPipe returns the output of line, whatever its exit code is.
func (s *shell) inPipe(line string) string {
	s.t.Helper()
	p := testenv.Start(s.t, s.command(line))
	_ = p.Wait(s.t, 2*within)
	return p.Output()
}

func (s *shell) onTerminal(columns int, line string) string {
	s.t.Helper()
	out := s.inPipe(fmt.Sprintf("script -qec 'stty cols %d; %s' /dev/null", columns, line))
	return strings.ReplaceAll(out, "\r\n", "\n")
}

func TestCheckHasTheSameWordsOnATerminalAndInAPipe(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPostgres()
	// Provoke two reports whose advice contains SQL. That SQL must stay on one line.
	s.sql("drop table t; grant execute on function fencedstore.raise to public")
	piped := s.inPipe("fenced check")
	const asText = `jq -r '(.findings[] | "\((.severity + "   ")[:8]) \(.name) (\(.server // "Redis")): \(.text)",
		(.remedy // empty | "         remedy: \(.)")), "findings: \(.findings | length)"'`
	if want := s.inPipe("fenced check --json | " + asText); piped != want {
		t.Errorf("got in a pipe:\n%s\nwant a line for each text:\n%s", piped, want)
	}
	for _, columns := range []int{64, 80, 120} {
		shown := s.onTerminal(columns, "fenced check")
		wantWidth(t, "check", shown, columns)
		if !slices.Equal(strings.Fields(shown), strings.Fields(piped)) {
			t.Errorf("got on %d columns:\n%s\nwant the words of:\n%s", columns, shown, piped)
		}
		for _, statement := range []string{
			"REVOKE ALL ON ALL FUNCTIONS IN SCHEMA fencedstore FROM PUBLIC;", "SELECT fencedstore.protect('TABLE', 'NAME', p_warn => true)",
		} {
			if !strings.Contains(shown, statement) {
				t.Errorf("got on %d columns:\n%s\nwant %q on one line", columns, shown, statement)
			}
		}
	}
	if got := s.onTerminal(0, "fenced check"); got != piped {
		t.Errorf("got on a terminal without a size:\n%s\nwant:\n%s", got, piped)
	}
	if got, want := s.onTerminal(80, "fenced check --json"), s.inPipe("fenced check --json"); got != want {
		t.Errorf("got the JSON %s on a terminal, want %s", got, want)
	}
}

func TestRehearseHasTheSameWordsOnATerminalAndInAPipe(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	timeOrName := regexp.MustCompile(`(?m)^\d\d:\S+|rehearsal-\w+`)
	words := func(out string) []string { return strings.Fields(timeOrName.ReplaceAllString(out, "")) }
	for _, flags := range []string{"", " --watch 1s"} {
		// Fail at login, because a full rehearsal prints durations, which differ between runs.
		line := "fenced rehearse --redis nobody:sesame@$FENCED_REDIS" + flags
		piped := s.inPipe(line)
		wantWidth(t, line, piped, 100)
		if !regexp.MustCompile(`(?m)^.{81}`).MatchString(piped) {
			t.Errorf("%s: got in a pipe:\n%s\nwant a line of more than 80 columns", line, piped)
		}
		shown := s.onTerminal(80, line)
		wantWidth(t, line, shown, 80)
		if !slices.Equal(words(shown), words(piped)) {
			t.Errorf("%s: got:\n%s\nwant the words of:\n%s", line, shown, piped)
		}
	}
}

func TestListBreaksNoFenceIDOnATerminal(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPostgres()
	fenceID := regexp.MustCompile(`\b\d{16}\b`)
	for _, length := range []int{3, 15, 60} {
		name := fmt.Sprintf("%0*d", length, length)
		s.want("fenced run "+name+" --keep-for 1h --label host -- true", 0, "")
		piped := s.inPipe("fenced list " + name)
		if got := strings.Count(piped, "\n"); got != 2 {
			t.Errorf("got in a pipe:\n%s\nwant a header and one row", piped)
		}
		shown := s.onTerminal(80, "fenced list "+name)
		wantWidth(t, "list", shown, 80)
		ids := fenceID.FindAllString(shown, -1)
		if len(ids) != 2 || !slices.Equal(ids, fenceID.FindAllString(piped, -1)) {
			t.Errorf("got:\n%s\nwant the fence and the mark of:\n%s", shown, piped)
		}
	}
}

func TestWrappingForATerminalKeepsCommandsWhole(t *testing.T) {
	for _, command := range []string{
		"fenced migrate up",
		"fenced triggers --help",
		"`fenced grants 'my  app' --for operator`",
		"SENTINEL MASTERS",
		"&fenced:* +subscribe +publish",
		"pool_mode = transaction",
		`"a;  role"`,
		"'a;  text'",
	} {
		for width := 1; width <= 120; width++ {
			lines := wrapForTerminal("warning  ", "as the schema's owner, use "+command+" for the roles' rights", width)
			if got := strings.Join(lines, "\n"); !strings.Contains(got, command) {
				t.Errorf("got on %d columns:\n%s\nwant %s on one line", width, got, command)
			}
		}
	}
}

func TestWrappingForATerminal(t *testing.T) {
	for name, c := range map[string]struct {
		text string
		want []string
	}{
		"prose": {
			"the schema's owner may use all the operators' functions",
			[]string{"ok  the schema's owner may use", "    all the operators'", "    functions"},
		},
		"SQL that fits with less indentation": {
			"run DELETE FROM t WHERE a = 'b'; then retry",
			[]string{"ok  run", "  DELETE FROM t WHERE a = 'b';", "    then retry"},
		},
		"SQL that is wider than the terminal": {
			`run GRANT pg_monitor TO "my; app", other;`,
			[]string{"ok  run GRANT pg_monitor TO", `    "my; app", other;`},
		},
		"a word that is wider than the terminal": {
			"see https://example.com/a/very/long/path now",
			[]string{"ok  see", "https://example.com/a/very/long/path", "    now"},
		},
	} {
		if got := wrapForTerminal("ok  ", c.text, 30); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
