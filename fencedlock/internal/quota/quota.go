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
	// maxPerPrefix limits the warnings for names with a common prefix, such as order/1 and order/2,
	// so that one job cannot use up the whole quota.
	maxPerPrefix = 10
	maxInTotal   = 200
)

// Names allows one warning a day for each name, and caps the daily total. The zero value is ready,
// and safe for concurrent use.
type Names struct {
	mu        sync.Mutex
	periodEnd time.Duration
	warned    map[string]bool
	// nextWords enforces maxPerPrefix. It counts the distinct name segments seen after each prefix:
	// after warnings for "order/1" and "order/2", nextWords["order/"] is 2.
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
	name = strings.Clone(name) // do not retain a large string of which name is a substring

	// Charge a prefix only once for each segment that follows it, so that one job cannot use up the
	// quota of its siblings. For example, "shop/order/1" and "shop/order/2" count twice against
	// "shop/order/", but only once against "shop/".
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

// prefixes returns the prefixes of name that end in a separator, shortest first. For
// "shop:order-17", they are "shop:" and "shop:order-".
func prefixes(name string) []string {
	var all []string
	for i, r := range name {
		// Names that begin with an ID, like "17/orders" and "18/orders", should share one limit.
		// Give them the common prefix "".
		if len(all) == 0 && unicode.IsDigit(r) {
			all = append(all, "")
		}
		if strings.ContainsRune("/:.-_ ", r) {
			all = append(all, name[:i+1])
		}
	}
	return all
}
