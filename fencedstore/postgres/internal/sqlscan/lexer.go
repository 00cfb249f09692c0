package sqlscan

import "strings"

// lexer splits SQL into tokens as the server does.
type lexer struct {
	rest string
	// legacyStrings enables backslash escapes in all strings, as with standard_conforming_strings =
	// off.
	legacyStrings bool
	// afterEscapeString says that the last token was a string with backslash escapes, such as E'a'.
	// A string that follows directly is its continuation, and has escapes too.
	afterEscapeString bool
	// unterminated is true if the SQL ended inside a string, a quoted name or a comment.
	unterminated bool
}

// next returns the next token: a whole word, a run of digits, or the first character of anything
// else. It returns "" at the end.
func (s *lexer) next() string {
	s.skipBlanks()
	if s.rest == "" {
		return ""
	}
	escapes := s.afterEscapeString || s.legacyStrings
	s.afterEscapeString = false
	switch c := s.rest[0]; {
	case c == '\'':
		s.skipString(escapes)
		return "'"
	case c == '"':
		s.skipPast(1, `"`)
		return `"`
	case c == '$':
		s.skipDollars()
		return "$"
	case isDigit(c):
		return s.take(countDigits(s.rest))
	case !isWord(c):
		return s.take(1)
	}
	word := s.take(wordLength(s.rest))
	if strings.EqualFold(word, "e") && strings.HasPrefix(s.rest, "'") {
		s.skipString(true)
	}
	return word
}

func (s *lexer) take(n int) string {
	token := s.rest[:n]
	s.rest = s.rest[n:]
	return token
}

// skipBlanks skips white space and comments.
func (s *lexer) skipBlanks() {
	for {
		s.rest = strings.TrimLeft(s.rest, " \t\n\r\f\v")
		switch {
		case strings.HasPrefix(s.rest, "--"):
			s.rest = s.rest[lineLength(s.rest):]
		case strings.HasPrefix(s.rest, "/*"):
			s.skipComment()
		default:
			return
		}
	}
}

func lineLength(text string) int {
	if n := strings.IndexAny(text, "\r\n"); n >= 0 {
		return n
	}
	return len(text)
}

// skipComment skips a comment between /* and */, with comments nested in it.
func (s *lexer) skipComment() {
	for depth := 0; s.rest != ""; {
		switch {
		case strings.HasPrefix(s.rest, "/*"):
			depth++
			s.rest = s.rest[2:]
		case strings.HasPrefix(s.rest, "*/"):
			depth--
			s.rest = s.rest[2:]
		default:
			s.rest = s.rest[1:]
		}
		if depth == 0 {
			return
		}
	}
	s.unterminated = true
}

// skipString skips to the next quote. A doubled quote needs no special case: it is read as the end
// of one string and the start of another, which skips the same text.
func (s *lexer) skipString(escapes bool) {
	s.afterEscapeString = escapes
	for i := 1; i < len(s.rest); i++ {
		switch {
		case s.rest[i] == '\'':
			s.rest = s.rest[i+1:]
			return
		case s.rest[i] == '\\' && escapes:
			i++
		}
	}
	s.rest = ""
	s.unterminated = true
}

// skipDollars skips a dollar-quoted string, $tag$…$tag$. If the $ starts no such string, as in
// $1, it skips only the $.
func (s *lexer) skipDollars() {
	n := 1
	if len(s.rest) > 1 && !isDigit(s.rest[1]) {
		for n < len(s.rest) && isWord(s.rest[n]) {
			n++
		}
	}
	if n == len(s.rest) || s.rest[n] != '$' {
		s.take(1)
		return
	}
	s.skipPast(n+1, s.rest[:n+1])
}

// skipPast skips n bytes, and then everything up to and including end.
func (s *lexer) skipPast(n int, end string) {
	_, rest, found := strings.Cut(s.rest[n:], end)
	s.rest = rest
	s.unterminated = !found
}

// countDigits returns the number of leading digits in text. The lexer treats those digits as a
// whole token, so unlike the server, it splits numbers such as 1.5 and 1e5 into several tokens.
func countDigits(text string) int {
	return len(text) - len(strings.TrimLeft(text, "0123456789"))
}

func isDigit(c byte) bool { return '0' <= c && c <= '9' }

func wordLength(text string) int {
	n := 1
	for n < len(text) && (isWord(text[n]) || text[n] == '$') {
		n++
	}
	return n
}

// isWord reports whether a byte may be part of a word or a number.
func isWord(c byte) bool {
	return c == '_' || c >= 0x80 || isDigit(c) || ('a' <= c|0x20 && c|0x20 <= 'z')
}
