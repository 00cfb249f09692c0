package fencedlock

import (
	"crypto/sha256"
	"database/sql/driver"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"hash/crc32"
	"log/slog"
	"strings"
	"unique"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedstore"
)

// MaxTicket is the longest text of a [Ticket], in bytes. A ticket for one resource has less
// than 800.
const MaxTicket = 256 << 10

// Ticket is a lock, or a set of locks, on its way to another process: see [Lock.HandOver]. It is a
// secret, since whoever has it can take the lock. Package fmt and [Ticket.LogValue] hide the
// secret; [Ticket.Text], [Ticket.Value] and the marshalling methods carry it.
//
// A Ticket is a value: copy it, compare it with ==, use it from several goroutines. The zero
// Ticket is refused everywhere with an [ErrInvalidArgument].
type Ticket struct {
	// text is behind a pointer, so that fmt does not print it from an unexported field either.
	text unique.Handle[string]
}

const (
	ticketStart = "fenced-ticket-1."
	// ticketLabel begins the label of a ticket's locks.
	ticketLabel = "ticket of "
	// ticketFixedBytes is the size of the prefix's hash, the holder, the fence and the checksum.
	ticketFixedBytes = 8 + 16 + 8 + 4
)

// ticketFields is what a ticket says. docs/formats.md has the layout.
type ticketFields struct {
	prefixHash [8]byte
	holder     string   // in the format of fencedstore.NewHolder
	fenceID    int64    // the highest of its locks
	resources  []string // sorted and distinct
}

func hashPrefix(prefix string) [8]byte {
	sum := sha256.Sum256([]byte(prefix))
	return [8]byte(sum[:])
}

// encode returns a text whose length depends only on the resources.
func (f ticketFields) encode() string {
	b, _ := hex.AppendDecode(f.prefixHash[:], []byte(f.holder))
	b = binary.BigEndian.AppendUint64(b, uint64(f.fenceID))
	for _, resource := range f.resources {
		b = append(binary.BigEndian.AppendUint16(b, uint16(len(resource))), resource...)
	}
	b = binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b))
	return ticketStart + base64.RawURLEncoding.EncodeToString(b)
}

var errDamagedTicket = invalid("ticket", "is damaged or incomplete")

// decodeTicket accepts only what encode returns. Its errors never quote the text.
func decodeTicket(text string) (ticketFields, error) {
	body, known := strings.CutPrefix(text, ticketStart)
	switch {
	case text == "":
		return ticketFields{}, invalid("ticket", "is empty")
	case len(text) > MaxTicket:
		return ticketFields{}, invalid("ticket", fmt.Sprintf("has %d bytes, at most %d are allowed", len(text), MaxTicket))
	case !known:
		return ticketFields{}, invalid("ticket", fmt.Sprintf("does not begin with %q: it is not from Ticket.Text, or is from a later release", ticketStart))
	}
	b, err := base64.RawURLEncoding.DecodeString(body)
	if err != nil || len(b) <= ticketFixedBytes {
		return ticketFields{}, errDamagedTicket
	}
	f := ticketFields{prefixHash: [8]byte(b), holder: hex.EncodeToString(b[8:24]), fenceID: int64(binary.BigEndian.Uint64(b[24:]))}
	for names, previous := b[32:len(b)-4], ""; len(names) >= 2; {
		end := min(2+int(binary.BigEndian.Uint16(names)), len(names))
		resource := string(names[2:end])
		if resource <= previous || fencedstore.ValidateResource(resource) != nil || len(f.resources) == MaxResources {
			return ticketFields{}, errDamagedTicket
		}
		f.resources, names, previous = append(f.resources, resource), names[end:], resource
	}
	if f.fenceID <= 0 || f.fenceID >= backend.MaxFence || f.encode() != text { // which checks the lengths and the checksum
		return ticketFields{}, errDamagedTicket
	}
	return f, nil
}

// ParseTicket parses the result of [Ticket.Text], and ignores whitespace around it. It returns an
// [ErrInvalidArgument] for a text that is empty, damaged, longer than [MaxTicket] or of a later format.
func ParseTicket(text string) (Ticket, error) {
	text = strings.TrimSpace(text)
	if _, err := decodeTicket(text); err != nil {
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

// Resources returns the sorted names of the ticket's locks in a new slice, or nil for the zero Ticket.
func (t Ticket) Resources() []string {
	f, _ := decodeTicket(t.Text())
	return f.resources
}

// MarshalText returns [Ticket.Text], so that a Ticket can be a field of a JSON message.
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

// Value implements [driver.Valuer] by [Ticket.Text]. The zero Ticket is NULL. Like any string, it needs
// to_jsonb($1::text) to become JSON.
func (t Ticket) Value() (driver.Value, error) {
	if t == (Ticket{}) {
		return nil, nil //nolint:nilnil // NULL
	}
	return t.Text(), nil
}

// Scan implements [database/sql.Scanner] by [Ticket.UnmarshalText], for text, bytes and a JSON string.
// NULL is the zero Ticket.
func (t *Ticket) Scan(src any) error {
	var text []byte
	switch src := src.(type) {
	case nil:
	case string:
		text = []byte(src)
	case []byte:
		text = src
	default:
		return invalid("ticket", fmt.Sprintf("cannot be scanned from a %T", src))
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
		return fmt.Sprintf("ticket for %q", resources[0])
	default:
		return fmt.Sprintf("ticket for %q and %d more", resources[0], len(resources)-1)
	}
}

// Format implements [fmt.Formatter]: every verb prints what String returns.
func (t Ticket) Format(s fmt.State, _ rune) { _, _ = s.Write([]byte(t.String())) }

// LogValue implements [slog.LogValuer] by String. Inside a slice, a map or a struct, the JSON handler
// calls [Ticket.MarshalText] instead, so give a message type that is logged a LogValue method.
func (t Ticket) LogValue() slog.Value { return slog.StringValue(t.String()) }
