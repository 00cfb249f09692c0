// Package lru is a cache that is bounded by the total cost of its values.
package lru

import (
	"container/list"
	"sync"
)

// Cache evicts the least recently used values. It is safe for concurrent use.
type Cache[K comparable, V any] struct {
	mu    sync.Mutex
	room  int64
	order list.List // of item, most recent first
	items map[K]*list.Element
}

type item[K, V any] struct {
	key   K
	value V
	cost  int64
}

// New returns a cache whose values cost at most capacity in all.
func New[K comparable, V any](capacity int64) *Cache[K, V] {
	return &Cache[K, V]{room: capacity, items: map[K]*list.Element{}}
}

// Get returns the value of key, if it is cached.
func (c *Cache[K, V]) Get(key K) (value V, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e, ok := c.items[key]
	if !ok {
		return value, false
	}
	c.order.MoveToFront(e)
	it, ok := e.Value.(item[K, V])
	return it.value, ok
}

// Add caches a value, unless key has one.
func (c *Cache[K, V]) Add(key K, value V, cost int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, ok := c.items[key]; ok {
		return
	}
	c.items[key] = c.order.PushFront(item[K, V]{key, value, cost})
	for c.room -= cost; c.room < 0 && c.order.Len() > 0; {
		oldest, _ := c.order.Remove(c.order.Back()).(item[K, V])
		delete(c.items, oldest.key)
		c.room += oldest.cost
	}
}
