package lease

import (
	"container/heap"
	"time"
)

// heapEntry is the position of a lease in one leaseHeap.
type heapEntry struct {
	key   time.Duration
	index int // -1 if it is not in the heap
}

var notInHeap = heapEntry{index: -1}

// leaseHeap is a min-heap of leases that supports update and removal.
type leaseHeap struct {
	leases []*Lease
	entry  func(*Lease) *heapEntry
}

// put inserts l, or changes its key.
func (h *leaseHeap) put(l *Lease, key time.Duration) {
	entry := h.entry(l)
	entry.key = key
	if entry.index < 0 {
		heap.Push(h, l)
	} else {
		heap.Fix(h, entry.index)
	}
}

func (h *leaseHeap) remove(l *Lease) {
	if entry := h.entry(l); entry.index >= 0 {
		heap.Remove(h, entry.index)
	}
}

func (h *leaseHeap) popMin() *Lease {
	l, _ := heap.Pop(h).(*Lease)
	return l
}

// Len implements [heap.Interface].
func (h *leaseHeap) Len() int { return len(h.leases) }

// Less implements [heap.Interface].
func (h *leaseHeap) Less(i, j int) bool { return h.entry(h.leases[i]).key < h.entry(h.leases[j]).key }

// Swap implements [heap.Interface].
func (h *leaseHeap) Swap(i, j int) {
	h.leases[i], h.leases[j] = h.leases[j], h.leases[i]
	h.entry(h.leases[i]).index, h.entry(h.leases[j]).index = i, j
}

// Push implements [heap.Interface].
func (h *leaseHeap) Push(x any) {
	l, _ := x.(*Lease)
	h.entry(l).index = len(h.leases)
	h.leases = append(h.leases, l)
}

// Pop implements [heap.Interface].
func (h *leaseHeap) Pop() any {
	last := len(h.leases) - 1
	l := h.leases[last]
	h.leases[last] = nil
	h.leases = h.leases[:last]
	h.entry(l).index = -1
	return l
}
