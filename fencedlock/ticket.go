package fencedlock

import (
	"database/sql/driver"
	"fmt"
	"log/slog"
	"strings"
	"unique"

	"github.com/fenced-go/fenced/fencedlock/internal/ticket"
	"github.com/fenced-go/fenced/internal/shorten"
)

// MaxTicket is the maximum length of a [Ticket]'s text, in bytes. A ticket for one resource is
// shorter than 800 bytes.
const MaxTicket = 256 << 10

// Ticket is a lock, or a set of locks, on its way to another process: see [HandOver]. Send it with
// [Ticket.Text] and [ParseTicket], as a field in JSON or gob, or in an SQL column of type text,
// varchar or bytea. Its text has 76 bytes for a resource named "order/7".
//
// Give the sender and the receiver the same stores, because a store accepts the sender's fence
// until the receiver has claimed there. A failover of Redis can lose a ticket, or let a second
// receiver take it. The stores then refuse one of the two receivers. [Options.Durability] makes
// both cases rarer.
//
// Keep a Ticket secret, because whoever has it can take the lock. Package fmt and [Ticket.LogValue]
// hide the secret. But the JSON handler of slog reveals a Ticket inside a struct, a slice or a map,
// so give such a type its own LogValue method.
//
// A Ticket is a value: copy it, compare it with ==, use it from several goroutines. The zero Ticket
// is refused everywhere with an [ErrInvalidArgument].
type Ticket struct {
	// text is behind a pointer, so that printing it by reflection shows an address instead of the
	// secret. fmt uses reflection, and bypasses Format, for a Ticket in an unexported field.
	text unique.Handle[string]
}

// ParseTicket parses the result of [Ticket.Text], and ignores whitespace around it. It returns an
// [ErrInvalidArgument] for a text that is empty, damaged, longer than [MaxTicket] or of a later format.
func ParseTicket(text string) (Ticket, error) {
	text = strings.TrimSpace(text)
	if _, err := ticket.Decode(text, MaxTicket, MaxResources); err != nil {
		return Ticket{}, err
	}
	return Ticket{unique.Make(text)}, nil
}

// Text returns the ticket with its secret, for [ParseTicket]. It consists of ASCII letters, digits,
// "-", "_" and ".", and is empty for the zero Ticket.
func (t Ticket) Text() string {
	if t == (Ticket{}) {
		return ""
	}
	return t.text.Value()
}

func (t Ticket) decode() (ticket.Ticket, error) {
	return ticket.Decode(t.Text(), MaxTicket, MaxResources)
}

// Resources returns the sorted names of the ticket's locks in a new slice, or nil for the zero Ticket.
func (t Ticket) Resources() []string {
	f, _ := t.decode()
	return f.Resources
}

// MarshalText returns [Ticket.Text].
func (t Ticket) MarshalText() ([]byte, error) { return []byte(t.Text()), nil }

// UnmarshalText is [ParseTicket], except that an empty text is the zero Ticket.
func (t *Ticket) UnmarshalText(text []byte) error {
	if len(text) == 0 {
		*t = Ticket{}
		return nil
	}
	parsed, err := ParseTicket(string(text))
	if err == nil {
		*t = parsed
	}
	return err
}

// MarshalBinary is [Ticket.MarshalText], for gob and for the arguments of go-redis.
func (t Ticket) MarshalBinary() ([]byte, error) { return t.MarshalText() }

// UnmarshalBinary is [Ticket.UnmarshalText].
func (t *Ticket) UnmarshalBinary(text []byte) error { return t.UnmarshalText(text) }

// Value returns [Ticket.Text], or NULL for the zero Ticket. For a JSON column, write
// to_jsonb($1::text).
func (t Ticket) Value() (driver.Value, error) {
	if t == (Ticket{}) {
		return nil, nil //nolint:nilnil // NULL
	}
	return t.Text(), nil
}

// Scan implements [database/sql.Scanner]. It parses text, bytes or a JSON string with
// [Ticket.UnmarshalText]. NULL is the zero Ticket.
func (t *Ticket) Scan(src any) error {
	var text []byte
	switch src := src.(type) {
	case nil:
	case string:
		text = []byte(src)
	case []byte:
		text = src
	default:
		return invalid("ticket", fmt.Sprintf("cannot be scanned from a %T, only from text, bytes or NULL", src))
	}
	if n := len(text); n >= 2 && text[0] == '"' && text[n-1] == '"' {
		text = text[1 : n-1]
	}
	return t.UnmarshalText(text)
}

// String names the ticket's first resource, and hides its secret.
func (t Ticket) String() string {
	switch resources := t.Resources(); len(resources) {
	case 0:
		return "no ticket"
	case 1:
		return fmt.Sprintf("ticket for %q", shorten.Text(resources[0]))
	default:
		return fmt.Sprintf("ticket for %q and %d more", shorten.Text(resources[0]), len(resources)-1)
	}
}

// Format prints what String returns, for every verb.
func (t Ticket) Format(s fmt.State, _ rune) { _, _ = s.Write([]byte(t.String())) }

// LogValue implements [slog.LogValuer], and hides the secret.
func (t Ticket) LogValue() slog.Value { return slog.StringValue(t.String()) }
