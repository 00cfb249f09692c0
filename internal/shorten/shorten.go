// Package shorten keeps a caller's oversized or run-on text out of errors and log lines.
package shorten

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Limit is the length in bytes above which a text is oversized. It is also the limit of names, URLs
// and headers that have no lower limit of their own, so that an error may quote them whole.
const Limit = 8 << 10

// Note stands for the text after a control character.
const Note = "... (cut at a control character)"

// Text returns text as a message may quote it. The result ends at the first control character. Of an
// oversized text, only the first 64 characters and the length remain.
func Text(text string) string {
	if len(text) > Limit {
		return fmt.Sprintf("%s... (%d bytes)", Text(fmt.Sprintf("%.64s", text)), len(text))
	}
	if tail := Tail(text); tail != "" {
		return strings.TrimSuffix(text, tail) + Note
	}
	return text
}

// Tail returns what follows the first control character of text. The tail may have passwords: a
// value from an env file with bare carriage returns contains all later lines of the file.
func Tail(text string) string {
	rest := strings.TrimLeftFunc(text, func(r rune) bool { return !unicode.IsControl(r) })
	_, size := utf8.DecodeRuneInString(rest)
	return rest[size:]
}

// Reason returns the Reason of an ArgumentError for an oversized text.
func Reason(text string) string {
	return fmt.Sprintf("has %d bytes, at most %d are allowed", len(text), Limit)
}
