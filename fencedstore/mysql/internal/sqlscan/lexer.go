package sqlscan

import "strings"

// lexer splits SQL into words, quoted strings and single characters.
type lexer struct {
	rest string
	// escapesIn lists quote characters. In text quoted with one of them, a backslash escapes the
	// next byte.
	escapesIn string
	// readsExecutable makes next return the tokens inside an executable comment, followed by "*" and
	// "/", in place of the one token executable.
	readsExecutable bool
	// unterminated is true if the input ended inside a quoted string or a comment.
	unterminated bool
}

// executable is the token for a comment such as /*!50000 COMMIT */, whose content the server may run.
const executable = "/*!"

// next returns the next token, or "" at the end of the input.
func (l *lexer) next() string {
	for l.rest != "" {
		switch c := l.rest[0]; {
		case c <= ' ':
			l.take(1)
		case c == '#', strings.HasPrefix(l.rest, "--") && (len(l.rest) == 2 || l.rest[2] <= ' ' || l.rest[2] == 0x7f):
			_, l.rest, _ = strings.Cut(l.rest, "\n")
		case l.readsExecutable && (strings.HasPrefix(l.rest, "/*!") || strings.HasPrefix(l.rest, "/*M!")):
			_, body, _ := strings.Cut(l.rest, "!")
			l.rest = strings.TrimLeft(body, "0123456789") // skip the minimum version
		case strings.HasPrefix(l.rest, "/*"):
			body, rest, closed := strings.Cut(l.rest[2:], "*/")
			l.rest = rest
			l.unterminated = !closed
			if strings.HasPrefix(body, "!") || strings.HasPrefix(body, "M!") {
				return executable
			}
		case c == '\'' || c == '"' || c == '`':
			return l.quoted(c)
		case isWordByte(c):
			return l.word()
		default:
			return l.take(1)
		}
	}
	return ""
}

func (l *lexer) take(n int) (token string) {
	token, l.rest = l.rest[:n], l.rest[n:]
	return token
}

func isWordByte(c byte) bool {
	return ('a' <= c && c <= 'z') || ('A' <= c && c <= 'Z') || ('0' <= c && c <= '9') || c == '_' || c == '$' || c >= 0x80
}

func (l *lexer) word() string {
	n := 1
	for n < len(l.rest) && isWordByte(l.rest[n]) {
		n++
	}
	return l.take(n)
}

// quoted reads a quoted string or identifier. A doubled quote needs no special case: it just yields
// two adjacent tokens.
func (l *lexer) quoted(quote byte) string {
	escapes := strings.IndexByte(l.escapesIn, quote) >= 0
	for i := 1; i < len(l.rest); i++ {
		switch c := l.rest[i]; {
		case c == quote:
			return l.take(i + 1)
		case c == '\\' && escapes:
			i++
		}
	}
	l.unterminated = true
	return l.take(len(l.rest))
}
