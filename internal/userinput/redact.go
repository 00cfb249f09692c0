package userinput

import (
	"cmp"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

// Redactor hides the passwords of the addresses that it has learned. The zero value hides nothing.
type Redactor struct {
	replacements [][2]string
}

var (
	// urlPassword captures the password in user:password@host. It matches loosely, because the
	// address may be malformed.
	urlPassword     = regexp.MustCompile(`(?s)^(?:[^@/]*:/+)?[^:]*:(.+)@`)
	keywordPassword = regexp.MustCompile(`(?is)(password\s*=\s*)(.+?)(?:\s+[\w.]+\s*=|&[\w.]+=|$)`)
)

// Learn remembers the passwords in the given URLs or connection strings, which may be malformed.
// Prefer one call to many, because each call sorts all passwords.
func (r *Redactor) Learn(texts ...string) {
	for _, text := range texts {
		r.findPasswords(text)
	}
	slices.SortStableFunc(r.replacements, func(a, b [2]string) int { return cmp.Compare(len(b[0]), len(a[0])) })
}

func (r *Redactor) findPasswords(text string) {
	if m := urlPassword.FindStringSubmatch(text); m != nil {
		r.addPassword(text, ":", m[1], "@")
	}
	if m := mysqlDSN.FindStringSubmatch(unquote(text)); m != nil && m[2] != "" && !mysqlScheme.MatchString(m[1]) {
		// Also parse text as a MySQL DSN. In user://a:b@tcp(db)/shop the password is "//a:b", but
		// the URL pattern above finds only "b".
		if _, password, _ := strings.Cut(m[1], ":"); password != "" {
			r.addPassword(text, ":", password, "@")
		}
	}
	for _, m := range keywordPassword.FindAllStringSubmatch(text, -1) {
		r.addPassword(text, m[1], m[2], "")
	}
}

// addPassword arranges for password to be masked wherever it appears between the given delimiters,
// as in ":secret@". A distinctive password is masked everywhere else too.
func (r *Redactor) addPassword(address, before, password, after string) {
	decoded, err := url.PathUnescape(password)
	if err != nil {
		decoded = password
	}
	const shortest, longestWord = 8, 15
	onlyLetters := !strings.ContainsFunc(decoded, func(r rune) bool { return !unicode.IsLetter(r) })
	isWord := len(decoded) < shortest || (len(decoded) <= longestWord && onlyLetters)
	for _, form := range []string{password, decoded, escape(password)} {
		r.addReplacement(before+form+after, before+mask+after)
		// Masking a common word everywhere would reveal it: "***://host" shows that the password is
		// "postgres". The same goes for a password that appears elsewhere in the address.
		if !isWord && strings.Count(address, password) == 1 {
			r.addReplacement(form, mask)
		}
	}
}

// addReplacement registers a replacement for old, both verbatim and as %q escapes it.
func (r *Redactor) addReplacement(old, replacement string) {
	quoted := strconv.Quote(old)
	r.replacements = append(r.replacements, [2]string{old, replacement}, [2]string{quoted[1 : len(quoted)-1], replacement})
}

// Redact returns text without the passwords.
func (r *Redactor) Redact(text string) string {
	for _, pair := range r.replacements {
		text = strings.ReplaceAll(text, pair[0], pair[1])
	}
	return text
}
