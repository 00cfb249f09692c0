package register

import (
	"fmt"
	"time"
)

// maxRecordBytes bounds the records of a register, in bytes, so that a claim always has room.
const maxRecordBytes = MaxSize / 2

// Record is an unfinished write of an ordinary object. It is not changed once it is in a register.
type Record struct {
	Fence int64  `json:"fence,string"` // of the tenure that began the write
	Write string `json:"write"`        // random; the object has it as MetaPublish

	// Upload is the ID of the multipart upload. It and the fields below are empty until the
	// write is committed.
	Upload string   `json:"upload,omitempty"`
	Parts  []string `json:"parts,omitempty"` // ETags
	Size   int64    `json:"size,omitempty,string"`
	// Over is the ETag of the previous object, empty if there was none.
	Over string `json:"over,omitempty"`
	// Conditional says that a completion has Over as its condition.
	Conditional bool `json:"conditional,omitempty"`
	// Withdrawn says that nobody may complete the upload, and anybody may abort it.
	Withdrawn bool `json:"withdrawn,omitempty"`
	// Until is when claims stop waiting for the object. It is zero while the upload is open.
	Until time.Time `json:"until,omitzero"`
}

// MetaPublish is the metadata by which an ordinary object shows which write made it.
const MetaPublish = "fenced-write"

// Committed reports whether a completion of the upload may have been sent. r may be nil.
func (r *Record) Committed() bool { return r != nil && r.Upload != "" }

// Is reports whether r, which may be nil, is a state of the same write as other.
func (r *Record) Is(other *Record) bool { return r != nil && r.Write == other.Write }

// weight is at least the bytes that the record takes, if no text has control characters.
func (r *Record) weight(key string) int {
	const overhead = 200 // with punctuation, numbers and Until
	n := overhead + 2*(len(key)+len(r.Write)+len(r.Upload)+len(r.Over))
	for _, etag := range r.Parts {
		n += len(etag) + len(`"\"\"",`)
	}
	return n
}

// Record returns the record of a key of the bucket, or nil.
func (v View) Record(key string) *Record { return v.reg.Publishing[key] }

// SetRecord sets the record of a key of the bucket. It fails with an [ErrTooLarge].
func (d *Draft) SetRecord(key string, r *Record) error {
	if d.reg.Publishing == nil {
		d.reg.Publishing = map[string]*Record{}
	}
	d.reg.Publishing[key] = r
	weight := 0
	for key, r := range d.reg.Publishing {
		weight += r.weight(key)
	}
	if weight > maxRecordBytes {
		return fmt.Errorf("%w: the resource has too many unfinished writes, or they have too many parts", ErrTooLarge)
	}
	return nil
}

// RemoveRecord removes the record of a key, unless it is that of another write than r.
func (d *Draft) RemoveRecord(key string, r *Record) {
	if d.Record(key).Is(r) {
		delete(d.reg.Publishing, key)
	}
}

// storedVersion is the version in the first line. Records raise it, so that releases which would
// claim without finishing them refuse the register.
func (r *Register) storedVersion() int {
	if len(r.Publishing) > 0 {
		return VersionPublishing
	}
	return r.version
}

// checkRecords validates decoded records, and sets the version to that of the entries.
func (r *Register) checkRecords() error {
	if (r.version == VersionPublishing) != (len(r.Publishing) > 0) {
		return Corrupt("its version is not that of its content")
	}
	for key, record := range r.Publishing {
		if record == nil || KeyFault(key) != "" || record.Write == "" || record.Fence < 1 || record.Fence > r.Fence || record.Size < 0 {
			return Corrupt("the record of an unfinished write is not valid")
		}
	}
	switch {
	case r.version != VersionPublishing:
	case r.Manifest == nil && r.Log == nil:
		r.version = VersionInline
	case r.Entries == nil && r.Log == nil:
		r.version = VersionManifest
	default:
		r.version = VersionPaged
	}
	return nil
}
