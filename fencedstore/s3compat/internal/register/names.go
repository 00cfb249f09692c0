package register

import (
	"crypto/rand"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

// maxSegment keeps a resource's folder below the 255 bytes that file systems
// allow, and the whole key below the 1024 of S3.
const maxSegment = 200

// truncatedLen is how much of a longer name begins its folder.
const truncatedLen = 100

// Segment is a resource's name as one path segment. A long name is cut and
// ends in a hash of the whole; "~" separates them and is escaped elsewhere.
func Segment(resource string) string {
	name := Escape(resource)
	if len(name) <= maxSegment {
		return name
	}
	return name[:truncatedLen] + "~" + checksum([]byte(resource))
}

// SegmentPrefix begins the Segment of every resource that begins with prefix.
func SegmentPrefix(prefix string) string {
	name := Escape(prefix)
	return name[:min(len(name), truncatedLen)]
}

// Unescape is the inverse of [Escape]. It returns false for what Escape does not write.
func Unescape(name string) (string, bool) {
	s, err := url.PathUnescape(name)
	return s, err == nil && Escape(s) == name
}

// Escape writes every byte but letters, digits, "-", "_" and inner dots as
// %XX, so that no name is a path, hidden, or equal to another.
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

// DataName is a name for new data, below the resource's folder. No two are
// equal: an object under it is written once.
func DataName(fenceID, seq int64) string {
	return fmt.Sprintf(DataPrefix+"%020d/%012d-%s", fenceID, seq, rand.Text())
}

// CopyName is the name for a copy of an inline value, to which no entry refers. Equal values of
// one tenure share it.
func CopyName(en *Entry) string {
	return fmt.Sprintf(DataPrefix+"%020d/copy-%s", en.Fence, en.SHA256)
}

// MaxLinkLife is the longest that a presigned request may live, in version 4 of AWS's signatures.
const MaxLinkLife = 7 * 24 * time.Hour

// parseCopyName returns the checksum in the name of a copy.
func parseCopyName(name string) (sum string, isCopy bool) {
	_, sum, isCopy = strings.Cut(name, "/copy-")
	return sum, isCopy
}

// DataFence is the fence ID in a data name, 0 when it is none.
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

// dataSeq is a version of the register before which a data name was not in use: the one that its
// writer had seen, or the next. It is 0 for a copy.
func dataSeq(name string) int64 {
	digits, _, _ := strings.Cut(name[strings.LastIndex(name, "/")+1:], "-")
	seq, _ := strconv.ParseInt(digits, 10, 64)
	return seq
}

// HolderHash is a holder as it is stored: whoever reads the register cannot write
// as the holder.
func HolderHash(f fencedstore.Fence) string { return checksum([]byte(f.Holder)) }
