package pgsql

import (
	"database/sql/driver"
	"encoding/hex"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/fenced-go/fenced/fencedstore"
)

// EncodeResource writes any bytes as text that Postgres can hold: valid UTF-8
// stands for itself, except that a backslash is doubled, and a NUL or a byte
// that is not valid UTF-8 becomes \xNN. No two names have the same text.
func EncodeResource(name string) string {
	if utf8.ValidString(name) && !strings.ContainsAny(name, "\\\x00") {
		return name
	}
	var b strings.Builder
	for i := 0; i < len(name); {
		r, size := utf8.DecodeRuneInString(name[i:])
		switch {
		case r == '\\':
			b.WriteString(`\\`)
		case r == 0, r == utf8.RuneError && size == 1:
			b.WriteString(`\x` + hexByte(name[i]))
		default:
			b.WriteString(name[i : i+size])
		}
		i += size
	}
	return b.String()
}

func hexByte(c byte) string {
	s := strconv.FormatUint(uint64(c), 16)
	if len(s) == 1 {
		s = "0" + s
	}
	return s
}

func fenceArgs(f fencedstore.Fence, timeout time.Duration) []any {
	return []any{EncodeResource(f.Resource), f.ID, secret{[]byte(f.Holder)}, milliseconds(timeout)}
}

// arrayArgs returns three array parameters: the resources, IDs and holders of fs.
func arrayArgs(fs []fencedstore.Fence) []any {
	resources := make([]string, len(fs))
	ids := make([]string, len(fs))
	holders := make([]string, len(fs))
	for i, f := range fs {
		resources[i] = EncodeResource(f.Resource)
		ids[i] = strconv.FormatInt(f.ID, 10)
		holders[i] = `\x` + hex.EncodeToString([]byte(f.Holder))
	}
	return []any{arrayLiteral(resources), arrayLiteral(ids), secret{arrayLiteral(holders)}}
}

var arrayEscaper = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

// arrayLiteral formats elements as a Postgres array literal. Unlike a slice, a string works with
// every driver.
func arrayLiteral(elements []string) string {
	var b strings.Builder
	for i, e := range elements {
		if i > 0 {
			b.WriteByte(',')
		}
		b.WriteString(`"` + arrayEscaper.Replace(e) + `"`)
	}
	return "{" + b.String() + "}"
}

// secret is a query parameter that contains a holder's secret. The server gets the value, but it is
// redacted when printed, as by pgx's tracers.
type secret struct{ value driver.Value }

const redacted = "(secret)"

// Value implements driver.Valuer.
func (s secret) Value() (driver.Value, error) { return s.value, nil }

// Format implements fmt.Formatter.
func (secret) Format(s fmt.State, _ rune) { _, _ = io.WriteString(s, redacted) }

// MarshalText implements encoding.TextMarshaler, so that JSON output is redacted too.
func (secret) MarshalText() ([]byte, error) { return []byte(redacted), nil }

// optionEscaper escapes a value for PGOPTIONS, which the server splits at unescaped white space.
var optionEscaper = strings.NewReplacer(`\`, `\\`, " ", `\ `, "\t", "\\\t", "\n", "\\\n", "\v", "\\\v", "\f", "\\\f", "\r", "\\\r")

// StartupOption returns a PGOPTIONS value that puts fs into the setting fencedstore.shown, which
// the triggers of protected tables check.
func StartupOption(fs []fencedstore.Fence) string {
	var shown strings.Builder // the same format that fencedstore.guard writes to the setting
	for _, f := range fs {
		fmt.Fprintf(&shown, "\n=%s\n:%d:%x;", strings.ReplaceAll(EncodeResource(f.Resource), "\n", "\n "), f.ID, f.Holder)
	}
	return "-c fencedstore.shown=" + optionEscaper.Replace(shown.String())
}
