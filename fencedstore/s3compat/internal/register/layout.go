package register

import (
	"strconv"
	"strings"
)

// Layout names the objects of all resources below a prefix.
type Layout struct{ Prefix string }

// Name is the name of a register in its folder.
const Name = "register"

// Root begins every key.
func (l Layout) Root() string { return l.Prefix + "/" }

// Folder is where a resource is kept, with a slash at its end.
func (l Layout) Folder(resource string) string { return l.Root() + Segment(resource) + "/" }

// Key is the key of a resource's register.
func (l Layout) Key(resource string) string { return l.Folder(resource) + Name }

// DataFolder begins the keys of a resource's data and pages.
func (l Layout) DataFolder(resource string) string { return l.Folder(resource) + "d/" }

// Resource is the inverse of Folder. It returns false for a long name, which is cut.
func (l Layout) Resource(folder string) (string, bool) {
	return Unescape(strings.TrimSuffix(strings.TrimPrefix(folder, l.Root()), "/"))
}

// Object metadata that mirrors the bytes, for people and to detect torn reads. The bytes decide.
const (
	MetaFence = "fence-id"
	MetaWrite = "write-id"
)

// Metadata returns the metadata of an object that a tenure writes.
func Metadata(fenceID int64) map[string]string {
	return map[string]string{MetaFence: strconv.FormatInt(fenceID, 10)}
}
