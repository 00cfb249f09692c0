package main

import (
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/spf13/cobra"
)

// wantWidth checks that no line of text is wider than width. A tab counts as 8 columns.
func wantWidth(t *testing.T, name, text string, width int) {
	t.Helper()
	for line := range strings.SplitSeq(text, "\n") {
		expanded := strings.ReplaceAll(line, "\t", "        ")
		if n := utf8.RuneCountInString(expanded); n > width {
			t.Errorf("%s: got %d columns, want at most %d: %s", name, n, width, line)
		}
	}
}

func TestEveryHelpFits79Columns(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	root := newRoot(&servers{})
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	commands := []*cobra.Command{root}
	for i := 0; i < len(commands); i++ {
		cmd := commands[i]
		commands = append(commands, cmd.Commands()...)
		line := cmd.CommandPath() + " --help"
		out, err := s.command(line).CombinedOutput()
		if err != nil || !strings.Contains(string(out), "Usage:\n  "+cmd.CommandPath()) {
			t.Errorf("%s: got %v and %q, want its help", line, err, out)
		}
		wantWidth(t, line, string(out), 79)
	}
}
