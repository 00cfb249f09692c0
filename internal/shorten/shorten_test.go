package shorten

import (
	"strings"
	"testing"
)

func TestOnlyOversizedTextIsShortened(t *testing.T) {
	t.Parallel()
	longest := strings.Repeat("a", Limit)
	for text, want := range map[string]string{
		"":                        "",
		longest:                   longest,
		longest + "a":             longest[:64] + "... (8193 bytes)",
		strings.Repeat("€", 3000): strings.Repeat("€", 64) + "... (9000 bytes)",
	} {
		if got := Text(text); got != want {
			t.Errorf("%d bytes: got %.100q, want %.100q", len(text), got, want)
		}
	}
}
