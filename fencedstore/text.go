package fencedstore

import (
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// maxText is the length of the longest text a valid fence can have: an int64,
// two colons, and every byte of holder and resource escaped.
const maxText = 19 + 1 + 3*MaxHolder + 1 + 3*MaxResource

// String returns f as text for headers, queues and command lines: ID:holder:resource. The middle
// part is the holder's secret. Package fmt calls [Fence.Format] instead of String, so printing f
// with %v or %s omits the secret.
//
// The ID is in decimal. In the secret and the resource, every byte is escaped as %XX, except
// letters, digits and - . _ ~ /. [ParseFence] is the inverse.
func (f Fence) String() string {
	b := make([]byte, 0, len(f.Holder)+len(f.Resource)+24)
	return string(f.appendText(b))
}

func (f Fence) appendText(b []byte) []byte {
	b = strconv.AppendInt(b, f.ID, 10)
	b = appendEscaped(append(b, ':'), f.Holder)
	return appendEscaped(append(b, ':'), f.Resource)
}

// MarshalText implements [encoding.TextMarshaler] with the form of
// [Fence.String]. It refuses an invalid fence with ErrInvalidFence.
func (f Fence) MarshalText() ([]byte, error) {
	if err := f.Validate(); err != nil {
		return nil, err
	}
	return f.appendText(nil), nil
}

// UnmarshalText implements [encoding.TextUnmarshaler] by calling [ParseFence].
func (f *Fence) UnmarshalText(text []byte) error {
	p, err := ParseFence(string(text))
	if err != nil {
		return err
	}
	*f = p
	return nil
}

// ParseFence parses the text of [Fence.String], and accepts no other spelling. The ID has ASCII
// digits only: no sign, space, leading zero, exponent or fraction, and it fits an int64. Anything
// else is an *[InvalidFenceError]; its text never quotes the input, which may hold a secret.
func ParseFence(s string) (Fence, error) {
	if len(s) > maxText {
		return Fence{}, &InvalidFenceError{Field: "text", Reason: "is longer than any fence"}
	}
	f, err := parseFields(strings.Clone(s)) // the fence keeps parts of the text, which the caller may reuse
	if err != nil && strings.ContainsFunc(s, unicode.IsSpace) {
		return Fence{}, &InvalidFenceError{Field: "text", Reason: "contains whitespace, such as a line ending: trim it"}
	}
	return f, err
}

func parseFields(s string) (Fence, error) {
	id, rest, ok := strings.Cut(s, ":")
	if !ok {
		return Fence{}, &InvalidFenceError{Field: "text", Reason: "is not ID:holder:resource"}
	}
	holder, resource, ok := strings.Cut(rest, ":")
	if !ok {
		return Fence{}, &InvalidFenceError{Field: "text", Reason: "is not ID:holder:resource"}
	}
	var f Fence
	var err error
	if f.ID, err = ParseID(id); err != nil {
		return Fence{}, err
	}
	if f.Holder, ok = unescape(holder); !ok {
		return Fence{}, &InvalidFenceError{Field: "Holder", Reason: "is not escaped the way String does it"}
	}
	if f.Resource, ok = unescape(resource); !ok {
		return Fence{}, &InvalidFenceError{Field: "Resource", Reason: "is not escaped the way String does it"}
	}
	if err := f.Validate(); err != nil {
		return Fence{}, err
	}
	return f, nil
}

// ParseID reads a fence ID in decimal, by the rules of [ParseFence].
func ParseID(s string) (int64, error) {
	if s == "" || len(s) > 19 || s[0] == '0' {
		return 0, &InvalidFenceError{Field: "ID", Reason: "is not a positive decimal number of an int64"}
	}
	for i := range len(s) {
		if s[i] < '0' || s[i] > '9' {
			return 0, &InvalidFenceError{Field: "ID", Reason: "has something other than ASCII digits"}
		}
	}
	id, err := strconv.ParseInt(s, 10, 64)
	if err != nil {
		return 0, &InvalidFenceError{Field: "ID", Reason: "does not fit an int64"}
	}
	return id, nil
}

func isUnescaped(c byte) bool {
	switch {
	case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9':
		return true
	}
	return c == '-' || c == '.' || c == '_' || c == '~' || c == '/'
}

const upperHex = "0123456789ABCDEF"

func appendEscaped(b []byte, s string) []byte {
	for i := range len(s) {
		if c := s[i]; isUnescaped(c) {
			b = append(b, c)
		} else {
			b = append(b, '%', upperHex[c>>4], upperHex[c&15])
		}
	}
	return b
}

// unescape decodes the output of appendEscaped. It rejects non-canonical encodings, such as %41 for
// "A".
func unescape(s string) (string, bool) {
	if !strings.ContainsFunc(s, func(r rune) bool { return r >= utf8.RuneSelf || !isUnescaped(byte(r)) }) {
		return s, true
	}
	var b strings.Builder
	for i := 0; i < len(s); i++ {
		c := s[i]
		if c == '%' {
			if i+2 >= len(s) {
				return "", false
			}
			hi, lo := strings.IndexByte(upperHex, s[i+1]), strings.IndexByte(upperHex, s[i+2])
			if hi < 0 || lo < 0 || isUnescaped(byte(hi<<4|lo)) {
				return "", false
			}
			c = byte(hi<<4 | lo)
			i += 2
		} else if !isUnescaped(c) {
			return "", false
		}
		b.WriteByte(c)
	}
	return b.String(), true
}
