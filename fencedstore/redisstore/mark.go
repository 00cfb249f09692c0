package redisstore

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/internal/refusals"
)

// markKey is in the slot that resource would have as a key. The exception is a name with a
// stray closing brace, which no tag can contain.
func (s *Store) markKey(resource string) string {
	return s.prefix + "{" + strings.ReplaceAll(hashTag(resource), "}", "_") + "}:" + resource
}

// repliesKey has the long replies of a lane's latest call, in the slot of markKey.
func (s *Store) repliesKey(markKey string, l lane) string {
	return s.prefix + "{" + hashTag(markKey) + "}replies:" + l.id
}

// firstSlotTag is slotTags()[0].
const firstSlotTag = 3560

// floorKey has the highest ID that was forgotten in the slot of markKey. A server without slots
// uses the key of slot 0 for all marks, so that a script which guesses so on a Cluster gets either
// the right key or CROSSSLOT.
func (s *Store) floorKey(markKey string, slotted bool) string {
	tag := firstSlotTag
	if slotted {
		tag = int(slotTags()[slotOf(markKey)])
	}
	return s.prefix + "{" + strconv.Itoa(tag) + "}floor"
}

func formatMark(f fencedstore.Fence) string {
	return fmt.Sprintf("%019d:%s", f.ID, storekit.HolderHash(f))
}

var (
	markPattern  = regexp.MustCompile(`^[0-9]{19}:[0-9a-f]{32}$`)
	floorPattern = regexp.MustCompile(`^[0-9]{19}$`)
)

// parseID returns the ID of a mark or a floor, which must match pattern.
func parseID(pattern *regexp.Regexp, stored string) (id int64, ok bool) {
	if !pattern.MatchString(stored) {
		return 0, false
	}
	id, err := strconv.ParseInt(stored[:19], 10, 64)
	return id, err == nil
}

func corruptError(key string) error { return fmt.Errorf("%w in key %q", ErrCorrupt, key) }

// markRefusal returns the error for a stored mark that is not f's. It is empty before the first claim.
func markRefusal(f fencedstore.Fence, key, stored string) error {
	newest, ok := parseID(markPattern, stored)
	if !ok && stored != "" {
		return corruptError(key)
	}
	return refusals.New(f, newest)
}

// floorRefusal returns the error for a fence whose resource has no mark. floor may be empty.
func floorRefusal(f fencedstore.Fence, key, floor string) error {
	newest, ok := parseID(floorPattern, floor)
	switch {
	case !ok && floor != "":
		return corruptError(key)
	case newest >= f.ID:
		return &fencedstore.StaleError{Fence: f, Newest: newest}
	}
	return refusals.New(f, 0)
}
