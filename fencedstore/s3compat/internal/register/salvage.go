package register

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"
)

// KeyRange is the keys from From up to, and without, To. An empty To means no end.
type KeyRange struct{ From, To string }

// unpage moves all entries into the register, however many they are. If lost is not nil, it
// passes over pages that are missing or corrupt, and adds their keys to lost.
func (d *Draft) unpage(ctx context.Context, lost *[]KeyRange) error {
	all := map[string]*Entry{}
	if err := d.takeSubtree(ctx, d.root(), "", all, lost); err != nil {
		return err
	}
	for key := range d.shadowing {
		d.release(all[key])
	}
	clear(d.shadowing)
	maps.Copy(all, d.reg.Entries)
	maps.DeleteFunc(all, func(_ string, en *Entry) bool { return en == nil })
	d.reg.Entries = all
	d.reg.Manifest = nil
	return nil
}

// takeSubtree takes a subtree, whose keys lie before end, out of the draft and adds its entries to all.
func (d *Draft) takeSubtree(ctx context.Context, items []item, end string, all map[string]*Entry, lost *[]KeyRange) error {
	if !isBranch(items) {
		maps.Copy(all, entriesOf(items))
		return nil
	}
	opened, err := d.loadChildren(ctx, items)
	switch {
	case err == nil:
	case lost == nil || !errors.Is(err, ErrCorrupt):
		return err
	case len(items) == 1:
		*lost = append(*lost, KeyRange{items[0].key, end})
		return nil
	default: // find the page by halves
		half := len(items) / 2
		if err := d.takeSubtree(ctx, items[:half], items[half].key, all, lost); err != nil {
			return err
		}
		return d.takeSubtree(ctx, items[half:], end, all, lost)
	}
	for i, child := range items {
		next := end
		if i+1 < len(items) {
			next = items[i+1].key
		}
		d.releasePage(*child.child)
		if err := d.takeSubtree(ctx, opened[i], next, all, lost); err != nil {
			return err
		}
	}
	return nil
}

// Salvage makes the draft write all readable entries to new pages. It returns the keys of the
// pages that cannot be read.
func (d *Draft) Salvage(ctx context.Context) (lost []KeyRange, err error) {
	d.changed = true
	d.Doubt(d.reg.Origin - 1) // GC need not refuse any more
	// Doubt comes from a restore, or from a repair, which leaves neither origin nor takeovers.
	restored := d.reg.Doubt >= d.reg.Fence && (d.reg.Origin != 0 || len(d.reg.Takeovers) > 0)
	d.reg.Origin = 0
	err = d.unpage(ctx, &lost)
	d.lostOwn = restored || len(lost) > 0
	return lost, err
}

// Keyless must be called after Salvage, with the names of all objects. If the caller has seen damage
// or the names show damage, Keyless returns every object without a key, oldest first. The draft then
// lists no object as dropped, so the caller must give each returned object a key or release the
// object. Uploads that the draft's own fence may yet commit are left out.
func (d *Draft) Keyless(ctx context.Context, names []string, damaged bool) ([]string, error) {
	s, err := d.NewSweep(ctx, time.Time{})
	if err != nil {
		return nil, err
	}
	for _, name := range d.released {
		s.used[name] = true
	}
	if !d.lostOwn {
		names = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return DataFence(name) == d.reg.Fence && s.isOrphan(name) })
	}
	if !damaged && !s.showsDamage(names) {
		return nil, nil
	}
	used, err := d.references(ctx, true)
	if err != nil {
		return nil, err
	}
	d.released = nil
	d.reg.Dropped = nil
	d.reg.Log = nil
	d.reg.Takeovers = nil
	d.Doubt(d.reg.Fence) // the operator may yet restore objects
	return slices.DeleteFunc(slices.Sorted(slices.Values(names)), func(name string) bool {
		fence := DataFence(name)
		return used[name] || fence == 0 || fence > d.reg.Fence
	}), nil
}

// showsDamage reports whether the log is broken, or an object may be a value that has lost its key.
func (s *Sweep) showsDamage(names []string) bool {
	return s.lostLog != nil || len(s.Forgotten(names)) > 0 || slices.ContainsFunc(names, func(name string) bool {
		_, isCopy := parseCopyName(name)
		abandoned := DataFence(name) < s.reg.Fence && !isCopy
		return s.isOrphan(name) && (abandoned || DataFence(name) <= s.reg.Doubt)
	})
}

// Release lists an orphan as dropped.
func (d *Draft) Release(name string) { d.released = append(d.released, name) }

// ReadOrphan returns the entries in the bytes of the object name, and whether it is a page.
func ReadOrphan(name string, b []byte) (entries map[string]*Entry, isPage bool) {
	p, err := DecodePage(Ref{Data: name, Size: int64(len(b)), SHA256: checksum(b)}, b)
	switch {
	case err != nil:
		return nil, false
	case p.log != nil, isBranch(p.items):
		return nil, true
	}
	return entriesOf(p.items), len(p.items) > 0
}
