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
	// maxPerFamily keeps a job that has many names from using up the warnings of other jobs.
	maxPerFamily = 10
	maxInTotal   = 200
)

// Names allows one warning a day for each name, up to a limit. The zero value is ready, and safe for
// concurrent use.
type Names struct {
	mu        sync.Mutex
	periodEnd time.Duration
	warned    map[string]bool
	perFamily map[string]int
}

// Allow reports whether to warn about name, and counts that warning. now is on a monotonic clock.
func (n *Names) Allow(name string, now time.Duration) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.warned == nil || now >= n.periodEnd {
		n.periodEnd = now + period
		n.warned = make(map[string]bool)
		n.perFamily = make(map[string]int)
	}
	if n.warned[name] || n.perFamily[family(name)] == maxPerFamily || len(n.warned) == maxInTotal {
		return false
	}
	name = strings.Clone(name) // it may be a part of a large text
	n.warned[name] = true
	n.perFamily[family(name)]++
	return true
}

// family returns the beginning that the names of one job are likely to share: "user/" for
// "user/ann", and "order-" for "order-17". It drops the last part of a path, and everything from the
// first word that has a digit.
func family(name string) string {
	if i := strings.LastIndexAny(name, "/:"); i >= 0 {
		name = name[:i+1]
	}
	if i := strings.IndexFunc(name, unicode.IsDigit); i >= 0 {
		name = strings.TrimRightFunc(name[:i], unicode.IsLetter)
	}
	return name
}
