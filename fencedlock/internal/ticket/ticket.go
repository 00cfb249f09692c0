// Package ticket encodes and decodes tickets: the secrets with which one process takes over locks
// from another. docs/internals/formats.md describes the format.
package ticket

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedstore"
)

const (
	// TextPrefix identifies a string as a ticket, and gives the version of its format.
	TextPrefix = "fenced-ticket-1."
	// LabelPrefix begins the label of a lock that was handed over and awaits its receiver.
	LabelPrefix = "ticket of "
	// fixedBytes is the size of the prefix's hash, the holder, the fence and the checksum.
	fixedBytes = 8 + 16 + 8 + 4
)

// Ticket identifies locks that are being handed over. In Redis they belong to a temporary holder,
// until a receiver takes them.
type Ticket struct {
	prefixHash [8]byte
	Holder     string   // in the format of fencedstore.NewHolder
	FenceID    int64    // the highest fence ID among the ticket's locks
	Resources  []string // sorted and distinct
}

// New returns a ticket with a new holder, and no fence yet.
func New(prefix string, resources []string) Ticket {
	return Ticket{prefixHash: hashPrefix(prefix), Holder: fencedstore.NewHolder(), Resources: resources}
}

func hashPrefix(prefix string) [8]byte {
	sum := sha256.Sum256([]byte(prefix))
	return [8]byte(sum[:])
}

// HasPrefix reports whether t was made by a Locker with the given key prefix (Options.Prefix).
func (t Ticket) HasPrefix(prefix string) bool { return t.prefixHash == hashPrefix(prefix) }

// Encode returns the ticket as text. The length depends only on Resources, so a caller can check
// the size before the fence is known.
func (t Ticket) Encode() string {
	b, _ := hex.AppendDecode(t.prefixHash[:], []byte(t.Holder))
	b = binary.BigEndian.AppendUint64(b, uint64(t.FenceID))
	for _, resource := range t.Resources {
		b = binary.BigEndian.AppendUint16(b, uint16(len(resource)))
		b = append(b, resource...)
	}
	b = binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b))
	return TextPrefix + base64.RawURLEncoding.EncodeToString(b)
}

func invalid(reason string) error {
	return &fencedstore.ArgumentError{Package: "fencedlock", Name: "ticket", Reason: reason}
}

var errDamaged = invalid("is damaged or incomplete")

// Decode parses the output of Encode. It rejects any other text, and a ticket that exceeds maxBytes
// or maxResources. Its errors never quote the text, which is a secret.
func Decode(text string, maxBytes, maxResources int) (Ticket, error) {
	body, known := strings.CutPrefix(text, TextPrefix)
	switch {
	case text == "":
		return Ticket{}, invalid("is empty")
	case len(text) > maxBytes:
		return Ticket{}, invalid(fmt.Sprintf("has %d bytes, at most %d are allowed", len(text), maxBytes))
	case !known:
		return Ticket{}, invalid(fmt.Sprintf("does not begin with %q: it is not from Ticket.Text, or is from a later release", TextPrefix))
	}
	b, err := base64.RawURLEncoding.DecodeString(body)
	if err != nil || len(b) <= fixedBytes {
		return Ticket{}, errDamaged
	}
	t := Ticket{prefixHash: [8]byte(b), Holder: hex.EncodeToString(b[8:24]), FenceID: int64(binary.BigEndian.Uint64(b[24:]))}
	names := b[32 : len(b)-4]
	previous := ""
	for len(names) >= 2 {
		end := min(2+int(binary.BigEndian.Uint16(names)), len(names))
		resource := string(names[2:end])
		if resource <= previous || fencedstore.ValidateResource(resource) != nil || len(t.Resources) == maxResources {
			return Ticket{}, errDamaged
		}
		t.Resources = append(t.Resources, resource)
		names = names[end:]
		previous = resource
	}
	if t.FenceID <= 0 || t.FenceID >= backend.MaxFence || t.Encode() != text { // re-encoding verifies the lengths and the checksum
		return Ticket{}, errDamaged
	}
	return t, nil
}

// Holds reports whether the lock was handed over and still awaits its receiver.
func Holds(lock backend.LockInfo) bool { return strings.HasPrefix(lock.Label, LabelPrefix) }

// LockIn returns the lock in s, and reports whether it was handed over and awaits its receiver.
//
// A quorum can look free just because a node that has the lock is unreachable. So if s shows no
// holder and a node has failed, LockIn returns the newest handed-over lock on any node.
func LockIn(s backend.Snapshot) (lock backend.LockInfo, ok bool) {
	anySilent := slices.ContainsFunc(s.Nodes, func(n backend.NodeSnapshot) bool { return n.Err != nil })
	if s.Held || !anySilent {
		return s.LockInfo, Holds(s.LockInfo)
	}
	for _, n := range s.Nodes {
		if Holds(n.Reply.LockInfo) && n.Reply.FenceID > lock.FenceID {
			lock = n.Reply.LockInfo
			ok = true
		}
	}
	return lock, ok
}

// MayHaveWinner reports whether another receiver may have beaten us to a ticket. lock is the state
// of the ticket's first resource, which receivers race for.
//
// On false, the caller releases the ticket's other locks at once. A wrong answer can make the
// winner fail too, but never lets two receivers succeed.
func MayHaveWinner(lock backend.Result[backend.Snapshot]) bool {
	undecided := func(n backend.NodeSnapshot) bool { return n.Err != nil || Holds(n.Reply.LockInfo) }
	return lock.Err != nil || lock.Reply.Held || slices.ContainsFunc(lock.Reply.Nodes, undecided)
}
