package pgsql_test

import (
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgtest"
)

func FuzzEncodeResource(f *testing.F) {
	for _, name := range []string{
		"invoices/2024", "Rechnung/äöü", `C:\path`, "\x00", "\xff\xfe", `\x00`, `\\`, "a\x80\\\x00é", "\u2028", "\U0010ffff",
		"\xed\xa0\x80", strings.Repeat("\xff", fencedstore.MaxResource),
	} {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		text := pgsql.EncodeResource(name)
		if got := pgtest.DecodeResource(t, text); got != name {
			t.Errorf("%q became %q, which is %q", name, text, got)
		}
		if !utf8.ValidString(text) || strings.Contains(text, "\x00") {
			t.Errorf("%q became %q, which Postgres cannot hold", name, text)
		}
		if readable := utf8.ValidString(name) && !strings.ContainsAny(name, "\\\x00"); readable != (text == name) {
			t.Errorf("%q became %q", name, text)
		}
		if len(name) <= fencedstore.MaxResource && len(text) > 4*fencedstore.MaxResource {
			t.Errorf("%q became %d bytes", name, len(text))
		}
	})
}
