package main

import (
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// escape makes text safe for one line of a terminal.
func escape(text string) string {
	var b strings.Builder
	for len(text) > 0 {
		r, size := utf8.DecodeRuneInString(text)
		if strconv.IsPrint(r) && r != utf8.RuneError {
			b.WriteRune(r)
		} else {
			b.WriteString(strings.Trim(strconv.Quote(text[:size]), `"`))
		}
		text = text[size:]
	}
	return b.String()
}

// printLines writes lines to standard output, escaped.
func printLines(lines ...string) error {
	var b strings.Builder
	for _, line := range lines {
		b.WriteString(escape(line) + "\n")
	}
	_, err := os.Stdout.WriteString(b.String())
	return err
}

// printJSON writes each value on a line. It also escapes the control characters that JSON allows.
func printJSON[T any](values ...T) error {
	var out []byte
	for _, value := range values {
		data, err := json.Marshal(value)
		if err != nil {
			return err
		}
		for _, r := range string(data) {
			if strconv.IsPrint(r) {
				out = utf8.AppendRune(out, r)
				continue
			}
			for _, unit := range utf16.AppendRune(nil, r) {
				out = fmt.Appendf(out, `\u%04x`, unit)
			}
		}
		out = append(out, '\n')
	}
	_, err := os.Stdout.Write(out)
	return err
}

var (
	// passwords finds those in a misplaced address, which the flag parser quotes.
	passwords  = regexp.MustCompile(`(:)\S*(@)|(?i:(password\s*=)).*`)
	lineBreaks = regexp.MustCompile(`\s*\n\s*`)
)

func redact(text string) string { return passwords.ReplaceAllString(text, "${1}${3}***${2}") }

func oneLine(text string) string { return lineBreaks.ReplaceAllString(strings.TrimSpace(text), " ") }

// warnf writes one line to standard error.
func warnf(format string, args ...any) {
	_, _ = fmt.Fprintln(os.Stderr, "fenced:", escape(oneLine(fmt.Sprintf(format, args...))))
}
