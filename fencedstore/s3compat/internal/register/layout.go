package register

import (
	"encoding/base64"
	"strconv"
	"strings"
)

// Layout names the objects of all resources below a prefix.
type Layout struct{ Prefix string }

// Name is the name of a register in its folder.
const Name = "register"

// DataPrefix begins the names of data and pages.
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

// Keys of S3 metadata that repeats the fence ID and write ID from a register's body, for operators
// and to detect torn reads. The body is authoritative.
const (
	MetaFence = "fence-id"
	MetaWrite = "write-id"
)

// Metadata returns the metadata of an object that a tenure writes.
func Metadata(fenceID int64) map[string]string {
	return map[string]string{MetaFence: strconv.FormatInt(fenceID, 10)}
}

// metaKey is the metadata that tells a repair under which key a value was put.
const metaKey = "key"

// SetKeyHint adds key to the metadata of its value. Any key fits S3's bound of 2 KB.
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
