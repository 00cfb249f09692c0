package register

import (
	"encoding/base64"
	"strconv"
	"strings"
)

// Layout names the objects of all resources below a prefix.
type Layout struct{ Prefix string }

// Name is the last element of every register's S3 key.
const Name = "register"

// DataPrefix is the subfolder for a resource's values and the pages of its key index.
const DataPrefix = "d/"

// Root returns the prefix of all keys in the layout, with a trailing slash.
func (l Layout) Root() string { return l.Prefix + "/" }

// Folder is where a resource is kept, with a slash at its end.
func (l Layout) Folder(resource string) string { return l.Root() + Segment(resource) + "/" }

// Key is the key of a resource's register.
func (l Layout) Key(resource string) string { return l.Folder(resource) + Name }

// DataFolder returns the key prefix of a resource's data and pages.
func (l Layout) DataFolder(resource string) string { return l.Folder(resource) + DataPrefix }

// Resource is the inverse of Folder. It returns false if the name cannot be recovered, as when
// Folder has truncated it.
func (l Layout) Resource(folder string) (string, bool) {
	return Unescape(strings.TrimSuffix(strings.TrimPrefix(folder, l.Root()), "/"))
}

// The S3 metadata keys that show operators who wrote an object. For a register, the IDs in its body
// are authoritative.
const (
	MetaFence = "fence-id"
	MetaWrite = "write-id" // also lets a reader check that headers and body come from the same write
)

// Metadata returns S3 metadata that tags an object with its writer's fence ID.
func Metadata(fenceID int64) map[string]string {
	return map[string]string{MetaFence: strconv.FormatInt(fenceID, 10)}
}

// metaKey names the S3 metadata field that holds a value's key, so that a repair can recover it.
const metaKey = "key"

// SetKeyHint stores a value's key in its object's metadata, so that a repair can recover the key.
// Even the longest key, encoded, fits S3's 2 KB limit on metadata.
func SetKeyHint(metadata map[string]string, key string) {
	metadata[metaKey] = base64.RawURLEncoding.EncodeToString([]byte(key))
}

// KeyHint returns the key that SetKeyHint has added, or an empty string.
func KeyHint(metadata map[string]string) string {
	if key, err := base64.RawURLEncoding.DecodeString(metadata[metaKey]); err == nil && KeyFault(string(key)) == "" {
		return string(key)
	}
	return ""
}
