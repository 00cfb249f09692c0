package register

import (
	"context"
	"slices"
	"strings"
)

// View reads one version of a resource. It is safe for concurrent use if its Loader is.
type View struct {
	reg   *Register
	pages Loader
}

// NewView returns a View of r. A nil r has no keys.
func NewView(r *Register, pages Loader) View {
	if r == nil {
		r = new(Register)
	}
	return View{r, pages}
}

// Get returns the entry of key, or nil.
func (v View) Get(ctx context.Context, key string) (found *Entry, err error) {
	if en, ok := v.reg.Entries[key]; ok {
		return en, nil
	}
	err = v.lookUp(ctx, v.root(), []item{{key: key}}, func(it item) { found = it.entry })
	return found, err
}

// root returns the starting point for tree walks: a synthetic branch whose only child is the
// manifest's root page, or nil if there is no manifest.
func (v View) root() []item {
	if v.reg.Manifest == nil {
		return nil
	}
	return []item{{child: v.reg.Manifest}}
}

// loadChildren loads the items of some children of a branch.
func (v View) loadChildren(ctx context.Context, children []item) ([][]item, error) {
	refs := make([]Ref, len(children))
	for i, c := range children {
		refs[i] = *c.child
	}
	pages, err := v.pages.Load(ctx, refs)
	if err != nil {
		return nil, err
	}
	opened := make([][]item, len(pages))
	for i, p := range pages {
		if len(p.items) == 0 || (children[i].key != "" && children[i].key != p.items[0].key) {
			return nil, Corrupt("a page is in the wrong place")
		}
		opened[i] = p.items
	}
	return opened, nil
}

// search returns the index of the first item whose key is not below key.
func search(items []item, key string) (i int, found bool) {
	return slices.BinarySearchFunc(items, key, func(it item, key string) int { return strings.Compare(it.key, key) })
}

// childKeys holds the keys of a lookup or merge that fall under one child of a branch page.
type childKeys struct {
	keys  []item
	items []item // the child page's items; not loaded if keys is empty
}

// distribute assigns each of the sorted keys to the child of branch that covers the key. It loads
// the pages of the children that get at least one key.
func (v View) distribute(ctx context.Context, branch, keys []item) ([]childKeys, error) {
	shares := make([]childKeys, len(branch))
	var wanted []item
	for i, child := range branch {
		n := len(keys)
		if i+1 < len(branch) {
			n, _ = search(keys, branch[i+1].key)
		}
		shares[i].keys, keys = keys[:n], keys[n:]
		if n > 0 {
			wanted = append(wanted, child)
		}
	}
	opened, err := v.loadChildren(ctx, wanted)
	if err != nil {
		return nil, err
	}
	for i := range shares {
		if len(shares[i].keys) > 0 {
			shares[i].items, opened = opened[0], opened[1:]
		}
	}
	return shares, nil
}

// lookUp searches the subtree of items for keys, which must be sorted, and calls found for each
// match.
func (v View) lookUp(ctx context.Context, items, keys []item, found func(item)) error {
	if !isBranch(items) {
		for _, k := range keys {
			if i, ok := search(items, k.key); ok {
				found(items[i])
			}
		}
		return nil
	}
	shares, err := v.distribute(ctx, items, keys)
	for i := 0; err == nil && i < len(shares); i++ {
		err = v.lookUp(ctx, shares[i].items, shares[i].keys, found)
	}
	return err
}

// References returns the names of the objects that hold v's values and key index.
func (v View) References(ctx context.Context) (map[string]bool, error) {
	return v.references(ctx, false)
}

// references returns the set of object names in use. If copies is true, the set also covers the
// copies of small values that PresignGet may have uploaded, so that GC keeps them.
func (v View) references(ctx context.Context, copies bool) (map[string]bool, error) {
	names := map[string]bool{}
	s := &scan{View: v, onPage: func(ref Ref) { names[ref.Data] = true }, yield: func(_ string, en *Entry) bool {
		if !en.Inline() {
			names[en.Data] = true
		} else if copies {
			names[CopyName(en)] = true
			// Also keep the copies of these bytes from older fences, because a presigned URL may
			// still point to one. GC recognizes those copies by the checksum in their names.
			names[en.SHA256] = true
		}
		return true
	}}
	return names, s.run(ctx)
}
