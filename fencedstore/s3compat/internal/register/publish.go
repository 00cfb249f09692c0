package register

import (
	"fmt"
	"time"
)

// maxRecordBytes limits the total size of the records of unfinished Publish calls, so that the
// register always has room for a claim.
const maxRecordBytes = MaxSize / 2

// Record describes an unfinished Publish call. It is immutable once it is in a register.
type Record struct {
	Fence int64  `json:"fence,string"` // the writer's fence ID
	Write string `json:"write"`        // random ID, also stored in the object's metadata under MetaPublish

	// Upload is the ID of the multipart upload. The register gets this field and the ones below
	// only after all parts are uploaded.
	Upload string   `json:"upload,omitempty"`
	Parts  []string `json:"parts,omitempty"` // ETags
	Size   int64    `json:"size,omitempty,string"`
	// Over is the ETag of the object that the Publish overwrites, or empty if the key is new.
	Over string `json:"over,omitempty"`
	// Conditional says that CompleteMultipartUpload is sent with If-Match for the previous object's
	// ETag, or with If-None-Match: * if the key is new.
	Conditional bool `json:"conditional,omitempty"`
	// Withdrawn says that nobody may complete the upload, and anybody may abort it.
	Withdrawn bool `json:"withdrawn,omitempty"`
	// Until is when claims stop waiting for the object to appear. It is set if the provider no
	// longer knows the upload, but may still be assembling the object. Without the wait, an old
	// holder's object could appear after a new claim.
	Until time.Time `json:"until,omitzero"`
}

// MetaPublish is the S3 metadata key under which a published object carries the ID of the Publish
// call that wrote it.
const MetaPublish = "fenced-write"

// Committed reports whether the Publish has stored its upload ID in the register. From then on, any
// writer or claim may complete the upload, unless it is withdrawn. r may be nil.
func (r *Record) Committed() bool { return r != nil && r.Upload != "" }

// Is reports whether r and other describe the same Publish call. r may be nil.
func (r *Record) Is(other *Record) bool { return r != nil && r.Write == other.Write }

// weight returns an upper bound on the record's JSON size, provided that its strings have no
// control characters.
func (r *Record) weight(key string) int {
	const overhead = 200 // bytes of JSON field names, punctuation, numbers and Until
	n := overhead + 2*(len(key)+len(r.Write)+len(r.Upload)+len(r.Over))
	for _, etag := range r.Parts {
		n += len(etag) + len(`"\"\"",`)
	}
	return n
}

// Record returns the given key's unfinished Publish, or nil.
func (v View) Record(key string) *Record { return v.reg.Publishing[key] }

// SetRecord records r as the unfinished Publish of key. It returns [ErrTooLarge] if the records
// together exceed their size limit.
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

// RemoveRecord removes the record of key if it describes the same Publish call as r.
func (d *Draft) RemoveRecord(key string, r *Record) {
	if d.Record(key).Is(r) {
		delete(d.reg.Publishing, key)
	}
}

// storedVersion returns the format number to write. It is raised while a Publish is unfinished, so
// that older versions of this library refuse the register. They would otherwise claim it without
// finishing the Publish.
func (r *Register) storedVersion() int {
	if len(r.Publishing) > 0 {
		return VersionPublishing
	}
	return r.version
}

// checkRecords validates r.Publishing after decoding, and normalizes r.version.
func (r *Register) checkRecords() error {
	if (r.version == VersionPublishing) != (len(r.Publishing) > 0) {
		return Corrupt("its version is not that of its content")
	}
	for key, record := range r.Publishing {
		if record == nil || KeyFault(key) != "" || record.Write == "" || record.Fence < 1 || record.Fence > r.Fence || record.Size < 0 {
			return Corrupt("the record of an unfinished write is not valid")
		}
	}
	// Format 4 only signals an unfinished Publish. Infer from the content whether the keys are
	// stored in format 1, 2 or 3.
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
