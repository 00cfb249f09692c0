package main

import (
	"strings"
	"unicode/utf8"
)

// pipeWidth is the width of a rehearsal's report in a pipe or a file.
const pipeWidth = 100

// wrapAtSpaces escapes text, and may break it at any space.
func wrapAtSpaces(head, text string, width int) []string {
	return wrap(head, strings.Split(escape(text), " "), width)
}

// wrap fills lines of width columns with words. The first line begins with head, and the others
// are indented as far.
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
