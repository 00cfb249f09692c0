// Package embedded reads the scripts and migrations that are compiled into the program.
//
// A missing file or marker means that the program was built from damaged sources. The functions
// then panic, because an incomplete script could appear to succeed.
package embedded

import (
	"fmt"
	"io/fs"
	"strings"
)

// Read returns the text of a file, with LF line ends.
func Read(files fs.FS, name string) string {
	data, err := fs.ReadFile(files, name)
	if err != nil {
		panic(err)
	}
	return WithLF(string(data))
}

// WithLF replaces each CRLF by LF. Git for Windows converts line ends by default, also in a user's
// vendor folder, where our .gitattributes does not apply.
func WithLF(text string) string { return strings.ReplaceAll(text, "\r\n", "\n") }

// Cut returns the text before and after the first marker. name is the file that text comes from.
func Cut(name, text, marker string) (before, after string) {
	before, after, found := strings.Cut(text, marker)
	if !found {
		panic(fmt.Errorf("fenced: the embedded file %s lacks %q: build from an unchanged copy of fenced", name, marker))
	}
	return before, after
}
