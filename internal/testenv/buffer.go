package testenv

import "unsafe"

// Buffer imitates a web framework, such as Fiber, that reuses the memory of a request's strings.
// The zero value is ready for use. A Buffer is not safe for concurrent use.
type Buffer struct{ lent [][]byte }

// Lend returns a string that equals s until the next call of [Buffer.Overwrite].
func (b *Buffer) Lend(s string) string {
	memory := []byte(s)
	b.lent = append(b.lent, memory)
	return unsafe.String(unsafe.SliceData(memory), len(memory))
}

// Overwrite fills all strings that Lend has returned with the letter x.
func (b *Buffer) Overwrite() {
	for _, memory := range b.lent {
		for i := range memory {
			memory[i] = 'x'
		}
	}
	b.lent = nil
}
