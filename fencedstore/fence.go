package fencedstore

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"log/slog"
	"time"

	"github.com/fenced-go/fenced/internal/phrase"
	"github.com/fenced-go/fenced/internal/shorten"
)

// MaxResource and MaxHolder are the greatest lengths, in bytes, that [Fence.Validate] accepts for a
// resource's name and for the holder's secret.
const (
	MaxResource = 512
	MaxHolder   = 128
)

// Fence is the fencing token that a holder gets with its lock. A store compares it with the newest
// fence it has seen and refuses an older one. The SQL wrappers take the fence from the lock's context.
// Stores for S3 and files take it as an argument.
//
// Each tenure has its own fence. A tenure is one holder's time with one resource.
//
// The zero Fence is invalid and refused everywhere. A Fence is a value: copy
// it, compare it with ==, use it from several goroutines.
type Fence struct {
	// Resource names what is protected: any non-empty string of at most
	// MaxResource bytes, compared byte for byte.
	Resource string
	// ID is a positive number that increases with each new holder of the resource. IDs can have
	// gaps, so they do not count holders.
	ID int64
	// Holder is the holder's secret: whoever knows it can write as the holder. It also tells two
	// holders apart if a lock service loses its data and issues the same ID twice. It has 1 to
	// MaxHolder bytes; see NewHolder.
	Holder string
}

// NewHolder returns a fresh secret for Fence.Holder: 128 bits from the operating system's
// generator, in lower-case hexadecimal. Call it for every acquisition of a lock. A value built from
// a host name, a process ID or a start time is no substitute, because it can repeat.
func NewHolder() string {
	var b [16]byte
	_, _ = rand.Read(b[:]) // never fails: crypto/rand ends the program instead
	return hex.EncodeToString(b[:])
}

// Validate returns an *[InvalidFenceError] that says what is wrong with f, or nil.
func (f Fence) Validate() error {
	if err := ValidateResource(f.Resource); err != nil {
		return err
	}
	switch {
	case f.ID <= 0:
		return &InvalidFenceError{Field: "ID", Reason: "must be positive"}
	case f.Holder == "":
		return &InvalidFenceError{Field: "Holder", Reason: "is empty"}
	case len(f.Holder) > MaxHolder:
		return &InvalidFenceError{Field: "Holder", Reason: fmt.Sprintf("has %d bytes, at most %d are allowed", len(f.Holder), MaxHolder)}
	}
	return nil
}

// ValidateResource returns an *[InvalidFenceError] that says what is wrong with a
// resource name, or nil.
func ValidateResource(resource string) error {
	switch {
	case resource == "":
		return &InvalidFenceError{Field: "Resource", Reason: phrase.Empty}
	case len(resource) > MaxResource:
		return &InvalidFenceError{Field: "Resource", Reason: fmt.Sprintf("has %d bytes, at most %d are allowed", len(resource), MaxResource)}
	}
	return nil
}

// Time interprets the ID as microseconds since 1970, as an aid to reading logs. For a fence from
// package fencedlock, the result is when the lock was acquired, by the holder's clock. IDs may run
// ahead of the clock, so never use Time to compare fences.
func (f Fence) Time() time.Time { return time.UnixMicro(f.ID) }

// LogValue implements [slog.LogValuer]. The holder's secret is left out.
//
// Package slog calls it only for a Fence that is an attribute's own value. Inside a slice, a map or
// a struct, the JSON handler calls [Fence.MarshalText] and so prints the holder's secret. Log
// several fences with [LogFences]. If a struct contains a Fence, implement LogValue on the struct.
func (f Fence) LogValue() slog.Value {
	return slog.GroupValue(slog.String("resource", shorten.Text(f.Resource)), slog.Int64("id", f.ID))
}

// LogFences returns a log value that lists the resource and ID of each fence, without the
// holder's secret. It is safe with any handler.
func LogFences(fences ...Fence) slog.Value {
	list := make([]loggedFence, len(fences))
	for i, f := range fences {
		list[i] = loggedFence{shorten.Text(f.Resource), f.ID}
	}
	return slog.AnyValue(list)
}

// loggedFence is a Fence without its holder.
type loggedFence struct {
	Resource string `json:"resource"`
	ID       int64  `json:"id"`
}

// String formats f for slog's text handler.
func (f loggedFence) String() string { return fmt.Sprint(Fence{Resource: f.Resource, ID: f.ID}) }

// Format implements [fmt.Formatter]. It omits the holder's secret, so that a fence is safe in logs
// and error messages. Every verb prints the same form:
//
//	fence 42 on "invoices"
//
// Only [Fence.String] and [Fence.MarshalText] include the secret. But beware of printing a struct
// with an unexported Fence field: package fmt cannot call Format there, and reveals the secret.
func (f Fence) Format(s fmt.State, _ rune) {
	_, _ = fmt.Fprintf(s, "fence %d on %q", f.ID, shorten.Text(f.Resource))
}
