// Package quota limits how often a warning about a lock's name is logged.
package quota

import (
	"strings"
	"sync"
	"time"
	"unicode"
)

const (
	period = 24 * time.Hour
	// maxPerPrefix keeps a job that has many names from using up the warnings of other jobs.
	maxPerPrefix = 10
	maxInTotal   = 200
)

// Names allows one warning a day for each name, up to a limit. The zero value is ready, and safe for
// concurrent use.
type Names struct {
	mu        sync.Mutex
	periodEnd time.Duration
	warned    map[string]bool
	// nextWords counts, for each prefix of the warned names, the different words that follow it.
	nextWords map[string]int
}

// Allow reports whether to warn about name, and counts that warning. now is on a monotonic clock.
func (n *Names) Allow(name string, now time.Duration) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.warned == nil || now >= n.periodEnd {
		n.periodEnd = now + period
		n.warned = make(map[string]bool)
		n.nextWords = make(map[string]int)
	}
	if n.warned[name] || len(n.warned) == maxInTotal {
		return false
	}
	name = strings.Clone(name) // it may be a part of a large text

	// The name adds a word to its longest known prefix, and to each longer one.
	grown := prefixes(name)
	for len(grown) > 1 && n.nextWords[grown[1]] > 0 {
		grown = grown[1:]
	}
	if len(grown) > 0 && n.nextWords[grown[0]] == maxPerPrefix {
		return false
	}
	for _, prefix := range grown {
		n.nextWords[prefix]++
	}
	n.warned[name] = true
	return true
}

// prefixes returns the text before each word of name, shortest first: "shop:" and "shop:order-" for
// "shop:order-17". It leaves out the empty prefix if the first word has no digit, because such a
// word names a job.
func prefixes(name string) []string {
	var all []string
	for i, r := range name {
		if len(all) == 0 && unicode.IsDigit(r) {
			all = append(all, "")
		}
		if strings.ContainsRune("/:.-_ ", r) {
			all = append(all, name[:i+1])
		}
	}
	return all
}
