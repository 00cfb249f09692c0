package register

import (
	"crypto/rand"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/shorten"
)

// maxSegment limits the length of a resource's folder name. File systems allow 255 bytes per name,
// and S3 allows 1,024 bytes per key.
const maxSegment = 200

// truncatedLen is how many bytes of an escaped name are kept if it exceeds maxSegment.
const truncatedLen = 100

// Segment encodes a resource's name as one path segment. A long name is truncated, and followed by
// "~" and a hash of the full name. Any other "~" is escaped.
func Segment(resource string) string {
	if len(resource) > shorten.Limit { // the error that refuses an oversized name includes its segment
		resource = shorten.Text(resource)
	}
	name := Escape(resource)
	if len(name) <= maxSegment {
		return name
	}
	return name[:truncatedLen] + "~" + checksum([]byte(resource))
}

// SegmentPrefix converts a prefix of resource names to a prefix of their folder names, for listing.
func SegmentPrefix(prefix string) string {
	name := Escape(prefix[:min(len(prefix), truncatedLen)])
	return name[:min(len(name), truncatedLen)]
}

// Unescape is the inverse of [Escape]. It returns false if Escape could not have produced name.
func Unescape(name string) (string, bool) {
	s, err := url.PathUnescape(name)
	return s, err == nil && Escape(s) == name
}

// Escape percent-encodes every byte except ASCII letters, digits, "-", "_" and non-leading dots.
// The result is a single path segment that is not a hidden file name, and is unique to s.
func Escape(s string) string {
	var b strings.Builder
	for i := range len(s) {
		c := s[i]
		switch {
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9', c == '-', c == '_', c == '.' && i > 0:
			b.WriteByte(c)
		default:
			fmt.Fprintf(&b, "%%%02X", c)
		}
	}
	return b.String()
}

// DataName returns a new, unique object name for a value or page, relative to the resource's
// folder. Names are never reused, so each such object is written once.
func DataName(fenceID, seq int64) string {
	return fmt.Sprintf(DataPrefix+"%020d/%012d-%s", fenceID, seq, rand.Text())
}

// CopyName returns the object name for a copy of en's inline value. PresignGet uploads the copy so
// that its URL has an object to point to.
func CopyName(en *Entry) string {
	return fmt.Sprintf(DataPrefix+"%020d/copy-%s", en.Fence, en.SHA256)
}

// MaxLinkLife is the longest that a presigned request may live, in version 4 of AWS's signatures.
const MaxLinkLife = 7 * 24 * time.Hour

// parseCopyName reports whether name comes from [CopyName], and returns the checksum in it.
func parseCopyName(name string) (sum string, isCopy bool) {
	_, sum, isCopy = strings.Cut(name, "/copy-")
	return sum, isCopy
}

// DataFence returns the fence ID in the name of a value or page, or 0 for any other name.
func DataFence(name string) int64 {
	rest, ok := strings.CutPrefix(name, DataPrefix)
	if !ok {
		return 0
	}
	digits, id, ok := strings.Cut(rest, "/")
	if !ok || len(digits) != 20 || id == "" || strings.Contains(id, "/") {
		return 0
	}
	fence, err := strconv.ParseInt(digits, 10, 64)
	if err != nil || fence < 1 {
		return 0
	}
	return fence
}

// dataSeq returns the register version in an object's name, or 0 for a [CopyName]. All earlier
// versions predate the object, so they cannot refer to it.
func dataSeq(name string) int64 {
	digits, _, _ := strings.Cut(name[strings.LastIndex(name, "/")+1:], "-")
	seq, _ := strconv.ParseInt(digits, 10, 64)
	return seq
}

// HolderHash returns the hash of f.Holder that a register stores. Storing only a hash keeps readers
// of the register from writing as the holder.
func HolderHash(f fencedstore.Fence) string { return checksum([]byte(f.Holder)) }
