package register

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"time"
	"unicode/utf8"
)

// MaxKey is the length of the longest key, in bytes.
const MaxKey = 1024

// KeyFault returns why key is invalid, as a phrase such as "is empty", or "" if key is valid.
func KeyFault(key string) string {
	switch {
	case key == "":
		return "is empty"
	case len(key) > MaxKey:
		return fmt.Sprintf("has %d bytes, at most %d are allowed", len(key), MaxKey)
	case !utf8.ValidString(key):
		return "is not UTF-8"
	}
	return ""
}

// Entry describes the value of one key. It is immutable once stored.
type Entry struct {
	Fence    int64             `json:"fence,string"` // the writer's fence ID
	Size     int64             `json:"size,string"`
	SHA256   string            `json:"sha256,omitempty"` // hex; may be empty for a presigned upload or after a repair
	Type     string            `json:"type,omitempty"`
	Metadata map[string]string `json:"meta,omitempty"`
	At       string            `json:"at"`
	Data     string            `json:"data,omitempty"` // the value's S3 key, relative to the resource's folder
	ETag     string            `json:"etag,omitempty"` // the ETag of the value's object, without quotes
	Offset   *int64            `json:"offset,omitempty,string"`

	Value []byte `json:"-"` // the bytes of an inline value
}

// Inline reports whether the value is stored with the entry.
func (en *Entry) Inline() bool { return en.Data == "" }

// Modified is when the entry was written.
func (en *Entry) Modified() time.Time { return parseTime(en.At) }

// parseTime parses a stored timestamp. It returns the zero time if at is empty or malformed.
func parseTime(at string) time.Time {
	t, _ := time.Parse(time.RFC3339Nano, at)
	return t
}

// weight estimates the bytes that the entry takes, without its key.
func (en *Entry) weight() int {
	const overhead = 85 // bytes of JSON field names, punctuation and numbers
	if en == nil {
		return len("null")
	}
	n := overhead + len(en.SHA256) + len(en.Type) + len(en.At) + len(en.Data) + len(en.ETag) + len(en.Value)
	for k, v := range en.Metadata {
		n += len(k) + len(v) + len(`"":"",`)
	}
	return n
}

// pack concatenates the inline values into payload, and returns a copy of entries in which each
// inline entry has its Offset in payload.
func pack(entries map[string]*Entry) (out map[string]*Entry, payload []byte) {
	out = maps.Clone(entries)
	for _, key := range slices.Sorted(maps.Keys(entries)) {
		if en := entries[key]; en != nil && en.Inline() {
			placed := *en
			placed.Offset = new(int64(len(payload)))
			payload = append(payload, en.Value...)
			out[key] = &placed
		}
	}
	return out, payload
}

// unpack validates decoded entries, and takes the inline values out of payload.
func unpack(entries map[string]*Entry, fence int64, payload []byte, tombstones bool) error {
	for key, en := range entries {
		if (en == nil && !tombstones) || KeyFault(key) != "" {
			return Corrupt("an entry is not valid")
		}
		if en == nil {
			continue
		}
		if err := en.unpack(fence, payload); err != nil {
			return err
		}
	}
	return nil
}

func (en *Entry) unpack(fence int64, payload []byte) error {
	if en.Fence < 1 || en.Fence > fence || en.Size < 0 {
		return Corrupt("an entry has a wrong fence or size")
	}
	if !en.Inline() {
		if df := DataFence(en.Data); df == 0 || df > en.Fence || en.Offset != nil {
			return Corrupt("an entry's data has a wrong name")
		}
		return nil
	}
	if en.Offset == nil || *en.Offset < 0 || *en.Offset > int64(len(payload)) || en.Size > int64(len(payload))-*en.Offset {
		return Corrupt("an entry lies outside the register")
	}
	// Clone, so that a long-lived entry does not keep the whole payload in memory.
	en.Value = bytes.Clone(payload[*en.Offset : *en.Offset+en.Size])
	if checksum(en.Value) != en.SHA256 {
		return Corrupt("the checksum of an entry does not match")
	}
	en.Offset = nil
	return nil
}
