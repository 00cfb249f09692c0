// Package shorten keeps a caller's oversized text out of errors and log lines.
package shorten

import "fmt"

// Limit is the length in bytes above which a text is oversized. It is also the limit of names, URLs
// and headers that have no lower limit of their own, so that an error may quote them whole.
const Limit = 8 << 10

// Text returns text unchanged, unless it is oversized. Then it returns the first 64 characters and
// the length.
func Text(text string) string {
	if len(text) <= Limit {
		return text
	}
	return fmt.Sprintf("%.64s... (%d bytes)", text, len(text))
}

// Reason returns the Reason of an ArgumentError for an oversized text.
func Reason(text string) string {
	return fmt.Sprintf("has %d bytes, at most %d are allowed", len(text), Limit)
}
