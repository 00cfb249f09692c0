package main

import (
	"regexp"
	"strings"
	"unicode/utf8"
)

// pipeWidth is the line width of "fenced rehearse" when its output is not a terminal.
const pipeWidth = 100

// wrapAtSpaces escapes text and wraps it to width. It may break a line at any space.
func wrapAtSpaces(head, text string, width int) []string {
	return wrap(head, strings.Split(escape(text), " "), width)
}

// wrap joins words into lines that fit the given width. The first line starts with head, and later
// lines are indented by len(head).
func wrap(head string, words []string, width int) []string {
	lines := []string{head}
	for i, word := range words {
		last := &lines[len(lines)-1]
		switch {
		case i == 0:
			*last += word
		case utf8.RuneCountInString(*last+" "+word) <= width:
			*last += " " + word
		default:
			lines = append(lines, strings.Repeat(" ", len(head))+word)
		}
	}
	return lines
}

// wrapForTerminal escapes text and wraps it to width. It keeps each shell command on one line, so
// that users can copy it.
func wrapForTerminal(head, text string, width int) []string {
	lines := wrap(head, splitKeepingCommands(escape(text), width), width)
	for i, line := range lines {
		excess := utf8.RuneCountInString(line) - width
		indent := len(line) - len(strings.TrimLeft(line, " "))
		// Make room for a long command by indenting it less. If the line is still too long, the
		// terminal soft-wraps it, which does not affect copying.
		if excess > 0 {
			lines[i] = line[min(excess, indent):]
		}
	}
	return lines
}

// These patterns match text that a user may copy, such as a command, so that wrapping keeps it on
// one line.
const (
	quotedPattern  = `\B'[^']*'|"[^"]*"` // an apostrophe after a letter begins no quote
	shellPattern   = "`[^`]*`" + `|\bfenced [a-z]+(?: up\b)?(?: --[a-z-]+)*`
	redisPattern   = `SENTINEL MASTERS|&\S+(?: \+\w+)+`
	settingPattern = `\w+ = \w+`
	sqlPattern     = `\b(?:ALTER|DELETE|GRANT|REVOKE|SELECT|SHOW) (?:` + quotedPattern + `|[^;])*`
	wordPattern    = quotedPattern + "|" + shellPattern + "|" + redisPattern + "|" + settingPattern + `|\S`
)

var (
	unbreakableWord = regexp.MustCompile("(?:" + wordPattern + ")+")
	statementOrWord = regexp.MustCompile("(?:" + sqlPattern + "|" + wordPattern + ")+")
)

// splitKeepingCommands splits text at spaces, except inside shell commands, Redis commands and
// quotes. An SQL statement stays whole only if it fits in width, because SQL still works with line
// breaks.
func splitKeepingCommands(text string, width int) []string {
	var words []string
	for _, part := range statementOrWord.FindAllString(text, -1) {
		if utf8.RuneCountInString(part) <= width {
			words = append(words, part)
		} else {
			words = append(words, unbreakableWord.FindAllString(part, -1)...)
		}
	}
	return words
}
