package register

import (
	"context"
	"slices"
	"strings"
)

// maxReadAhead is the most pages that a scan loads at once. A scan starts with one page and doubles
// from there, because its caller may stop early.
const maxReadAhead = 32

// Range calls yield, in sorted order, for each key that has the given prefix and satisfies key >=
// from. It stops when yield returns false.
func (v View) Range(ctx context.Context, prefix, from string, yield func(key string, en *Entry) bool) error {
	return (&scan{View: v, prefix: prefix, from: max(prefix, from), yield: yield}).run(ctx)
}

// scan iterates over the stored key index, overlaid with the recent changes buffered in the
// register.
type scan struct {
	View

	prefix, from string
	yield        func(key string, en *Entry) bool
	onPage       func(Ref) // optional callback for each page visited

	recent  []item // changes buffered in the register, still to be yielded
	ahead   int
	stopped bool
}

func (s *scan) run(ctx context.Context) error {
	s.recent = s.inRange(itemsOf(s.reg.Entries))
	s.ahead = 1
	if err := s.walk(ctx, s.root()); err != nil {
		return err
	}
	for _, it := range s.recent {
		s.emit(it)
	}
	return nil
}

// inRange returns the items whose keys begin with s.prefix and are >= s.from. For an inner tree
// node, it returns the children that may contain such keys.
func (s *scan) inRange(items []item) []item {
	i, found := search(items, s.from)
	if isBranch(items) && !found {
		i = max(i-1, 0)
	}
	items = items[i:]
	end := slices.IndexFunc(items, func(it item) bool { return it.key > s.prefix && !strings.HasPrefix(it.key, s.prefix) })
	if end >= 0 {
		items = items[:end]
	}
	return items
}

func (s *scan) walk(ctx context.Context, items []item) error {
	items = s.inRange(items)
	if !isBranch(items) {
		s.leaf(items)
		return nil
	}
	for len(items) > 0 && !s.stopped {
		n := min(s.ahead, len(items))
		opened, err := s.loadChildren(ctx, items[:n])
		for i := 0; err == nil && i < n && !s.stopped; i++ {
			if s.onPage != nil {
				s.onPage(*items[i].child)
			}
			err = s.walk(ctx, opened[i])
		}
		if err != nil {
			return err
		}
		items = items[n:]
		s.ahead = min(2*s.ahead, maxReadAhead)
	}
	return nil
}

func (s *scan) leaf(items []item) {
	for _, it := range items {
		for len(s.recent) > 0 && s.recent[0].key <= it.key {
			if s.recent[0].key == it.key {
				it = s.recent[0]
			} else {
				s.emit(s.recent[0])
			}
			s.recent = s.recent[1:]
		}
		s.emit(it)
	}
}

func (s *scan) emit(it item) {
	if it.entry != nil && !s.stopped {
		s.stopped = !s.yield(it.key, it.entry)
	}
}
