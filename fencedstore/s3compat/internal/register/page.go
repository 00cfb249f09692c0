package register

import (
	"bytes"
	"context"
	"encoding/json"
	"maps"
	"slices"
)

// A page's first line identifies its type. Leaf pages have no such line, because they are also the
// key index of format 2.
const (
	branchMagic = "fenced-branch"
	logMagic    = "fenced-log"
)

// Ref points to a stored page. Readers verify the page against Size and SHA256.
type Ref struct {
	Data   string `json:"data"` // the page's S3 key, relative to the resource's folder
	Size   int64  `json:"size,string"`
	SHA256 string `json:"sha256"` // hex
}

// valid reports whether ref has a well-formed name and size, and names a page written under fence
// or an older fence.
func (ref Ref) valid(fence int64) bool {
	df := DataFence(ref.Data)
	return df != 0 && df <= fence && ref.Size >= 0 && ref.Size <= MaxPageSize
}

// Page is a node of the key index, or a chunk of the garbage list, decoded from its own S3 object.
// Pages are immutable, so they may be cached and shared.
type Page struct {
	items []item // sorted by key
	log   *logPage
}

// Loader fetches pages, in parallel if it can.
type Loader interface {
	// Load returns the pages of refs, in their order.
	Load(ctx context.Context, refs []Ref) ([]*Page, error)
}

// item is one element of a page of the key index, or one change to apply to a page.
type item struct {
	key   string // in a branch page, the child's first key
	entry *Entry // set in a leaf page; in a change, nil deletes the key
	child *Ref   // set in a branch page
}

func isBranch(items []item) bool { return len(items) > 0 && items[0].child != nil }

// weight estimates the bytes that the item takes in a page.
func (it item) weight() int {
	const child = 180
	if it.child != nil {
		return len(it.key) + child
	}
	return len(it.key) + it.entry.weight()
}

func weigh(items []item) int {
	n := 0
	for _, it := range items {
		n += it.weight()
	}
	return n
}

func itemsOf(entries map[string]*Entry) []item {
	items := make([]item, 0, len(entries))
	for _, key := range slices.Sorted(maps.Keys(entries)) {
		items = append(items, item{key: key, entry: entries[key]})
	}
	return items
}

func entriesOf(items []item) map[string]*Entry {
	entries := make(map[string]*Entry, len(items))
	for _, it := range items {
		entries[it.key] = it.entry
	}
	return entries
}

// storedChild is the JSON form of a B+ tree node's pointer to a child.
type storedChild struct {
	Key string `json:"key"`
	Ref
}

func (p *Page) encode() []byte {
	switch {
	case p.log != nil:
		return append([]byte(logMagic+"\n"), jsonLine(p.log)...)
	case isBranch(p.items):
		children := make([]storedChild, len(p.items))
		for i, it := range p.items {
			children[i] = storedChild{it.key, *it.child}
		}
		return append([]byte(branchMagic+"\n"), jsonLine(children)...)
	}
	entries, payload := pack(entriesOf(p.items))
	return append(jsonLine(entries), payload...)
}

// DecodePage verifies b against the size and checksum in ref, and decodes it. Every error is an
// [ErrCorrupt].
func DecodePage(ref Ref, b []byte) (*Page, error) {
	if int64(len(b)) != ref.Size || checksum(b) != ref.SHA256 {
		return nil, Corrupt("a page is not what was written")
	}
	line, rest, ok := bytes.Cut(b, []byte("\n"))
	fence := DataFence(ref.Data)
	switch {
	case !ok:
		return nil, Corrupt("a page has no first line")
	case string(line) == branchMagic:
		return decodeBranch(rest, fence)
	case string(line) == logMagic:
		return decodeLog(rest, fence)
	}
	var entries map[string]*Entry
	if err := json.Unmarshal(line, &entries); err != nil || entries == nil {
		return nil, Corrupt("a page is not JSON of entries")
	}
	if err := unpack(entries, fence, rest, false); err != nil {
		return nil, err
	}
	return &Page{items: itemsOf(entries)}, nil
}

func decodeBranch(b []byte, fence int64) (*Page, error) {
	var children []storedChild
	if err := json.Unmarshal(b, &children); err != nil || len(children) == 0 {
		return nil, Corrupt("a branch is not JSON of pages")
	}
	items := make([]item, len(children))
	for i, c := range children {
		outOfOrder := i > 0 && c.Key <= children[i-1].Key
		if !c.valid(fence) || KeyFault(c.Key) != "" || outOfOrder {
			return nil, Corrupt("a branch has a wrong key, name or size")
		}
		items[i] = item{key: c.Key, child: &c.Ref}
	}
	return &Page{items: items}, nil
}
