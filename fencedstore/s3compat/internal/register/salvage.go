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

// Contains reports whether key is in the range.
func (r KeyRange) Contains(key string) bool { return key >= r.From && (key < r.To || r.To == "") }

// unpage moves all entries into the register, however many they are. If lost is not nil, it
// passes over pages that are missing or corrupt, and adds their keys to lost.
func (d *Draft) unpage(ctx context.Context, lost *[]KeyRange) error {
	all := map[string]*Entry{}
	if err := d.collect(ctx, d.root(), "", all, lost); err != nil {
		return err
	}
	for key := range d.shadowing {
		d.release(all[key])
	}
	clear(d.shadowing)
	maps.Copy(all, d.reg.Entries)
	maps.DeleteFunc(all, func(_ string, en *Entry) bool { return en == nil })
	d.reg.Entries, d.reg.Manifest = all, nil
	return nil
}

// collect takes a subtree, whose keys lie before end, out of the draft and adds its entries to all.
func (d *Draft) collect(ctx context.Context, items []item, end string, all map[string]*Entry, lost *[]KeyRange) error {
	if !isBranch(items) {
		maps.Copy(all, entriesOf(items))
		return nil
	}
	opened, err := d.open(ctx, items)
	switch {
	case err == nil:
	case lost == nil || !errors.Is(err, ErrCorrupt):
		return err
	case len(items) == 1:
		*lost = append(*lost, KeyRange{items[0].key, end})
		return nil
	default: // find the page by halves
		half := len(items) / 2
		if err := d.collect(ctx, items[:half], items[half].key, all, lost); err != nil {
			return err
		}
		return d.collect(ctx, items[half:], end, all, lost)
	}
	for i, child := range items {
		next := end
		if i+1 < len(items) {
			next = items[i+1].key
		}
		d.replace(*child.child)
		if err := d.collect(ctx, opened[i], next, all, lost); err != nil {
			return err
		}
	}
	return nil
}

// Damage is what [Draft.Salvage] has found.
type Damage struct {
	// Lost are the keys of pages that cannot be read.
	Lost []KeyRange
	// Orphans may be what a lost page or register referred to, oldest first.
	Orphans []string
	// Replaced are dropped objects, among which may be older versions of lost pages.
	Replaced []string
}

// Salvage makes the draft write all readable entries to new pages, and compares them with the
// names of all objects. The caller must give each orphan a key or release it: the draft no longer
// calls any forgotten.
func (d *Draft) Salvage(ctx context.Context, names []string) (Damage, error) {
	var damage Damage
	if err := d.unpage(ctx, &damage.Lost); err != nil {
		return damage, err
	}
	d.changed = true
	names = slices.Sorted(slices.Values(names))
	s, err := d.NewSweep(ctx, time.Time{})
	if err != nil {
		return damage, err
	}
	for _, name := range d.released {
		s.used[name] = true
	}
	forgotten, lost := s.Forgotten(names), len(damage.Lost) > 0
	for _, name := range names {
		_, isCopy := copiedValue(name)
		_, isForgotten := slices.BinarySearch(forgotten, name)
		underWay := DataFence(name) == d.reg.Fence && !lost && !d.Suspects(d.reg.Fence)
		switch _, dropped := s.expired[name]; {
		case isForgotten, s.isOrphan(name) && !isCopy && !underWay:
			damage.Orphans = append(damage.Orphans, name)
		case dropped && lost:
			damage.Replaced = append(damage.Replaced, name)
		}
	}
	if len(forgotten) > 0 {
		d.reg.Origin, d.reg.Takeovers = 0, nil
	}
	return damage, nil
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
