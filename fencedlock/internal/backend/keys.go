package backend

import (
	"crypto/rand"
	"encoding/hex"
	"strings"
)

// Keys are the Redis keys of one resource: <prefix>{<resource>}:lock, :fence and :queue. The braces
// put them into one hash slot of a Cluster.
type Keys struct {
	Lock, Counter, Queue string
}

// Braces and percent signs in a name are escaped, so that two resources never share a key.
var (
	tagEscaper   = strings.NewReplacer("%", "%25", "{", "%7B", "}", "%7D")
	tagUnescaper = strings.NewReplacer("%25", "%", "%7B", "{", "%7D", "}")
	globEscaper  = strings.NewReplacer(`\`, `\\`, "*", `\*`, "?", `\?`, "[", `\[`, "]", `\]`)
)

// NewKeys returns the Redis keys of a resource's lock, fence counter and queue.
func NewKeys(prefix, resource string) Keys { return newOwner(prefix, resource, "").Keys }

// NewOwner returns an Owner with the keys of resource and a random holder, in the format of
// fencedstore.NewHolder.
func NewOwner(prefix, resource string) Owner {
	var id [16]byte
	var text [2 * len(id)]byte
	_, _ = rand.Read(id[:]) // never fails
	hex.Encode(text[:], id[:])
	return newOwner(prefix, resource, string(text[:]))
}

// newOwner builds the three keys and the holder ID as slices of one string, to save allocations.
func newOwner(prefix, resource, holder string) Owner {
	if strings.ContainsAny(resource, "%{}") {
		resource = tagEscaper.Replace(resource)
	}
	all := prefix + "{" + resource + "}:lock" + prefix + "{" + resource + "}:fence" + prefix + "{" + resource + "}:queue" + holder
	lockEnd := len(prefix) + len(resource) + len("{}:lock")
	counterEnd := lockEnd + len(prefix) + len(resource) + len("{}:fence")
	queueEnd := len(all) - len(holder)
	return Owner{
		Keys:   Keys{Lock: all[:lockEnd], Counter: all[lockEnd:counterEnd], Queue: all[counterEnd:queueEnd]},
		Holder: all[queueEnd:],
	}
}

// CloneResource returns a copy of the name from which k was made. The copy is a part of the lock's
// key, so only a name with escaped characters costs an allocation.
func (k Keys) CloneResource(resource string) string {
	if i := strings.Index(k.Lock, resource); i >= 0 {
		return k.Lock[i : i+len(resource)]
	}
	return strings.Clone(resource)
}

// Forced is the key that records a forced release.
func (k Keys) Forced() string { return strings.TrimSuffix(k.Lock, "lock") + "forced" }

// Waiters returns the key in which a quorum node lists the resource's waiters.
func (k Keys) Waiters() string { return strings.TrimSuffix(k.Lock, "lock") + "waiters" }

// Passed is the key in which a quorum node records the old fence when it passes a lock to another
// holder.
func (k Keys) Passed() string { return strings.TrimSuffix(k.Lock, "lock") + "passed" }

// Record returns the keys of one entry, such as a period's record, in a series of a job on the resource.
// The series shares its counter. series and entry must contain no brace, so that LockPattern never
// matches a record.
func (k Keys) Record(series, entry string) Keys {
	stem := k.seriesStem(series)
	return Keys{Lock: stem + "/" + entry + ":lock", Counter: stem + ":fence", Queue: stem + ":queue"}
}

// RecordPattern is a glob for the lock keys of a series.
func (k Keys) RecordPattern(series string) string {
	return globEscaper.Replace(k.seriesStem(series)) + "/*:lock"
}

// EntryOf returns the entry of a key that matches RecordPattern.
func (k Keys) EntryOf(series, key string) string {
	return strings.TrimSuffix(strings.TrimPrefix(key, k.seriesStem(series)+"/"), ":lock")
}

func (k Keys) seriesStem(series string) string {
	return strings.TrimSuffix(k.Lock, "lock") + "job/" + series
}

// LockPattern is a glob for the lock keys of the resources that begin with start.
func LockPattern(prefix, start string) string {
	return globEscaper.Replace(prefix+"{"+tagEscaper.Replace(start)) + "*}:lock"
}

// ResourceOf returns the resource of a lock key.
func ResourceOf(prefix, key string) (string, bool) {
	name, hasPrefix := strings.CutPrefix(key, prefix+"{")
	name, hasSuffix := strings.CutSuffix(name, "}:lock")
	return tagUnescaper.Replace(name), hasPrefix && hasSuffix
}
