package fencedlock

import (
	"bytes"
	"encoding/gob"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	format "github.com/fenced-go/fenced/fencedlock/internal/ticket"
	"github.com/fenced-go/fenced/fencedstore"
)

// ticketV1 is an encoded ticket for "a" and "order/7". Never change it: tickets can wait in a job
// queue across an upgrade, so newer code must parse it.
const ticketV1 = "fenced-ticket-1.53O9ClwFv90AAQIDBAUGBwgJCgsMDQ4PAAAAAAAAACoAAWEAB29yZGVyLzfobI5o"

func ticketText(fenceID int64, resources ...string) string {
	t := format.New(DefaultPrefix, resources)
	t.Holder, t.FenceID = "000102030405060708090a0b0c0d0e0f", fenceID
	return t.Encode()
}

func TestTicketOfFormat1IsWrittenAndRead(t *testing.T) {
	t.Parallel()
	if got := ticketText(42, "a", "order/7"); got != ticketV1 {
		t.Errorf("got %s, want %s", got, ticketV1)
	}
	ticket, err := ParseTicket(" \t" + ticketV1 + "\r\n")
	if err != nil || ticket.Text() != ticketV1 || !slices.Equal(ticket.Resources(), []string{"a", "order/7"}) {
		t.Errorf("ParseTicket = %v, %v; want ticketV1, for a and order/7, and no error", ticket, err)
	}
	if size := len(ticketText(1, strings.Repeat("x", fencedstore.MaxResource))); size >= 800 {
		t.Errorf("a ticket for one resource has %d bytes", size)
	}
}

func TestBadTicketsAreRefusedWithoutBeingQuoted(t *testing.T) {
	t.Parallel()
	long := numbered(400)
	for i := range long {
		long[i] += strings.Repeat("x", 500)
	}
	bad := []string{
		" ", "ticket", strings.Replace(ticketV1, "-1.", "-2.", 1), ticketV1 + "A", ticketV1[:30] + "\n" + ticketV1[30:],
		ticketText(0, "a"), ticketText(backend.MaxFence, "a"), ticketText(1), ticketText(1, ""), ticketText(1, "b", "a"), ticketText(1, "a", "a"),
		ticketText(1, strings.Repeat("x", fencedstore.MaxResource+1)), ticketText(1, numbered(MaxResources+1)...), ticketText(1, long...),
	}
	for i := range ticketV1 {
		bad = append(bad, ticketV1[:i], ticketV1[:i]+string(ticketV1[i]^1)+ticketV1[i+1:])
	}
	for _, text := range bad {
		got, err := ParseTicket(text)
		if got != (Ticket{}) || !errors.Is(err, ErrInvalidArgument) || strings.Contains(err.Error(), ticketV1[27:45]) {
			t.Errorf("%.100q: got %v, %v, want an ErrInvalidArgument", text, got, err)
		}
	}
}

func TestTicketTravelsInMessages(t *testing.T) {
	t.Parallel()
	type message struct{ Ticket, None Ticket }
	ticket, _ := ParseTicket(ticketV1)
	var viaJSON, viaGob message
	var b bytes.Buffer
	sent := message{Ticket: ticket}
	err := errors.Join(json.NewEncoder(&b).Encode(sent), json.Unmarshal(b.Bytes(), &viaJSON))
	b.Reset()
	if err = errors.Join(err, gob.NewEncoder(&b).Encode(sent), gob.NewDecoder(&b).Decode(&viaGob)); err != nil || viaJSON != sent || viaGob != sent {
		t.Errorf("got %v and %v, %v, want %v", viaJSON, viaGob, err, sent)
	}
	if err := json.Unmarshal([]byte(`{"Ticket": "x"}`), &viaJSON); !errors.Is(err, ErrInvalidArgument) {
		t.Errorf("a bad ticket: got %v, want ErrInvalidArgument", err)
	}
}

func TestTicketIsHiddenInLogs(t *testing.T) {
	t.Parallel()
	ticket, _ := ParseTicket(ticketV1)
	var out strings.Builder
	for _, v := range []any{ticket, &ticket, []Ticket{ticket}, struct{ T Ticket }{ticket}, struct{ t Ticket }{ticket}, ticket.String()} {
		for _, verb := range []string{"%v", "%+v", "%#v", "%s", "%q", "%d"} {
			_, _ = fmt.Fprintf(&out, verb+"\n", v)
		}
	}
	slog.New(slog.NewTextHandler(&out, nil)).Info("", "t", ticket, "p", &ticket, "s", struct{ T Ticket }{ticket})
	slog.New(slog.NewJSONHandler(&out, nil)).Info("", "t", ticket, "p", &ticket)
	if text := out.String(); strings.Contains(text, format.TextPrefix) || !strings.Contains(text, `ticket for "a" and 1 more`) {
		t.Errorf("got\n%s\nwant %q and no %q", text, `ticket for "a" and 1 more`, format.TextPrefix)
	}
}

func FuzzParseTicket(f *testing.F) {
	f.Add(ticketV1, "a")
	f.Add(" "+ticketV1[:60], "\x00{%\xff")
	f.Fuzz(func(t *testing.T, text, resource string) {
		if ticket, err := ParseTicket(text); err == nil && (ticket.Text() != strings.TrimSpace(text) || len(ticket.Resources()) == 0) || err != nil && !errors.Is(err, ErrInvalidArgument) {
			t.Errorf("ParseTicket(%q) = %q, %v; want the trimmed text with at least one resource, or ErrInvalidArgument", text, ticket.Text(), err)
		}
		if fencedstore.ValidateResource(resource) == nil {
			if ticket, err := ParseTicket(ticketText(1, resource)); err != nil || !slices.Equal(ticket.Resources(), []string{resource}) {
				t.Errorf("got %v, %v, want a ticket for %q", ticket, err, resource)
			}
		}
	})
}
