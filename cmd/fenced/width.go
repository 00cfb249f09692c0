package main

import (
	"os"

	"golang.org/x/term"
)

// terminalWidth returns the width of f in columns, or 0 if f is not a terminal or has no size.
func terminalWidth(f *os.File) int {
	width, _, err := term.GetSize(int(f.Fd()))
	if err != nil {
		return 0
	}
	return width
}
