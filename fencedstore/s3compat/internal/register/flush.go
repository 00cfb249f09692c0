package register

import (
	"context"
	"slices"
)

const (
	// pageSize is the approximate size limit of a tree page, in bytes. A single large entry can
	// exceed it.
	pageSize = 16 << 10
	// minPageSize is the size below which a rewritten page is joined with the next one.
	minPageSize = pageSize / 4
)

// flush moves the entries buffered in the register into the key index, a copy-on-write B+ tree. It
// rewrites only the paths from the root to the changed keys.
func (d *Draft) flush(ctx context.Context) error {
	r := d.reg
	items, err := d.merge(ctx, d.root(), itemsOf(r.Entries))
	for err == nil && len(items) == 1 && isBranch(items) {
		items, err = d.takePage(ctx, items[0])
	}
	if err != nil {
		return err
	}
	// An index this small needs no tree, so keep it in the register.
	if !isBranch(items) && weigh(items) <= pageSize {
		r.Entries = entriesOf(items)
		r.Manifest = nil
		return nil
	}
	for items = d.split(items); len(items) > 1; {
		items = d.split(items)
	}
	r.Entries = map[string]*Entry{}
	r.Manifest = items[0].child
	r.version = VersionPaged
	return nil
}

// merge applies changes, sorted by key, to one page of the tree and the pages below it. It takes
// the page's items and returns the new ones. If they no longer fit one page, the caller must split
// them.
func (d *Draft) merge(ctx context.Context, items, changes []item) ([]item, error) {
	if !isBranch(items) {
		return mergeLeaf(items, changes), nil
	}
	shares, err := d.distribute(ctx, items, changes)
	if err != nil {
		return nil, err
	}
	// run collects the contents of adjacent child pages, to be split into new pages together.
	var out, run []item
	for i, child := range items {
		var sub []item
		switch {
		case len(shares[i].keys) > 0:
			d.releasePage(*child.child)
			sub, err = d.merge(ctx, shares[i].items, shares[i].keys)
		case len(run) > 0 && weigh(run) < minPageSize:
			sub, err = d.takePage(ctx, child)
		default:
			out = append(append(out, d.split(run)...), child)
			run = nil
		}
		if err != nil {
			return nil, err
		}
		run = append(run, sub...)
	}
	return append(out, d.split(run)...), nil
}

func mergeLeaf(items, changes []item) []item {
	out := make([]item, 0, len(items)+len(changes))
	for _, c := range changes {
		i, found := search(items, c.key)
		out = append(out, items[:i]...)
		items = items[i:]
		if found {
			items = items[1:]
		}
		if c.entry != nil {
			out = append(out, c)
		}
	}
	return append(out, items...)
}

// takePage returns the items of child's page, for the caller to store elsewhere, and marks the page
// as no longer needed.
func (d *Draft) takePage(ctx context.Context, child item) ([]item, error) {
	defer d.releasePage(*child.child)
	if p, ok := d.written[*child.child]; ok {
		return p.Page.items, nil
	}
	opened, err := d.loadChildren(ctx, []item{child})
	if err != nil {
		return nil, err
	}
	return opened[0], nil
}

// split spreads items over new pages of about equal size. It returns one item per page, for the
// parent branch.
func (d *Draft) split(items []item) (children []item) {
	least := 1
	if isBranch(items) {
		least = 2 // aim for at least two children per page, or the tree might never narrow to one root
	}
	for left := weigh(items); len(items) > 0; {
		target := left / ((left + pageSize - 1) / pageSize)
		var n, weight int
		for ; n < len(items) && (n < least || weight < target); n++ {
			weight += items[n].weight()
		}
		ref := d.addPage(&Page{items: slices.Clone(items[:n])})
		children = append(children, item{key: items[0].key, child: &ref})
		items = items[n:]
		left -= weight
	}
	return children
}
