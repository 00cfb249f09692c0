package lease

import (
	"container/heap"
	"time"
)

// heapSlot is the position of a lease in one leaseHeap.
type heapSlot struct {
	key   time.Duration
	index int // -1 if it is not in the heap
}

var noSlot = heapSlot{index: -1}

// leaseHeap is a min-heap of leases that supports update and removal.
type leaseHeap struct {
	leases []*Lease
	slot   func(*Lease) *heapSlot
}

// put inserts l, or changes its key.
func (h *leaseHeap) put(l *Lease, key time.Duration) {
	slot := h.slot(l)
	slot.key = key
	if slot.index < 0 {
		heap.Push(h, l)
	} else {
		heap.Fix(h, slot.index)
	}
}

func (h *leaseHeap) remove(l *Lease) {
	if slot := h.slot(l); slot.index >= 0 {
		heap.Remove(h, slot.index)
	}
}

func (h *leaseHeap) popMin() *Lease {
	l, _ := heap.Pop(h).(*Lease)
	return l
}

// Len implements [heap.Interface].
func (h *leaseHeap) Len() int { return len(h.leases) }

// Less implements [heap.Interface].
func (h *leaseHeap) Less(i, j int) bool { return h.slot(h.leases[i]).key < h.slot(h.leases[j]).key }

// Swap implements [heap.Interface].
func (h *leaseHeap) Swap(i, j int) {
	h.leases[i], h.leases[j] = h.leases[j], h.leases[i]
	h.slot(h.leases[i]).index, h.slot(h.leases[j]).index = i, j
}

// Push implements [heap.Interface].
func (h *leaseHeap) Push(x any) {
	l, _ := x.(*Lease)
	h.slot(l).index = len(h.leases)
	h.leases = append(h.leases, l)
}

// Pop implements [heap.Interface].
func (h *leaseHeap) Pop() any {
	last := len(h.leases) - 1
	l := h.leases[last]
	h.leases[last] = nil
	h.leases = h.leases[:last]
	h.slot(l).index = -1
	return l
}
