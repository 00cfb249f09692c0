package object

import "sync"

// sharedBuffers lets a batch reuse the upload buffers of finished batches. It holds *[]byte.
var sharedBuffers sync.Pool

// buffers is a free list that lets one batch reuse its upload buffers. Unlike a sync.Pool, it never
// drops a buffer on its own, which keeps the batch's allocations low.
type buffers struct {
	mu    sync.Mutex
	spare [][]byte
}

// get returns an empty buffer with room for at least n bytes.
func (b *buffers) get(n int) []byte {
	b.mu.Lock()
	defer b.mu.Unlock()
	var buf []byte
	if last := len(b.spare) - 1; last >= 0 {
		buf = b.spare[last]
		b.spare[last] = nil
		b.spare = b.spare[:last]
	} else if shared, ok := sharedBuffers.Get().(*[]byte); ok {
		buf = *shared
	}
	if cap(buf) < n {
		return make([]byte, 0, n)
	}
	return buf[:0]
}

func (b *buffers) put(buf []byte) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.spare = append(b.spare, buf)
}

// close returns the spare buffers to the shared pool, for other batches to reuse.
func (b *buffers) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, buf := range b.spare {
		sharedBuffers.Put(&buf)
	}
	b.spare = nil
}
