package shorten

import (
	"strings"
	"testing"
)

func TestOnlyOversizedOrRunOnTextIsShortened(t *testing.T) {
	t.Parallel()
	longest := strings.Repeat("a", Limit)
	for text, want := range map[string]string{
		"":                        "",
		"a\r":                     "a\r",
		"a\xffb":                  "a\xffb",
		"a\rb\rb":                 "a\r" + Note,
		"\u0085b":                 "\u0085" + Note,
		"a\r" + Note:              "a\r" + Note,
		"a\n" + longest:           "a\n" + Note + "... (8194 bytes)",
		longest:                   longest,
		longest + "a":             longest[:64] + "... (8193 bytes)",
		strings.Repeat("€", 3000): strings.Repeat("€", 64) + "... (9000 bytes)",
	} {
		if got := Text(text); got != want {
			t.Errorf("%d bytes: got %.100q, want %.100q", len(text), got, want)
		}
	}
}
