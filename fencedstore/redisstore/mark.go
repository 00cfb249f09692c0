package redisstore

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/internal/refusals"
	"github.com/fenced-go/fenced/internal/shorten"
)

// markKey returns the Redis key that holds resource's mark. The key has the same hash tag as the
// resource's name, except that a stray "}" is replaced because it would end the tag.
func (s *Store) markKey(resource string) string {
	return s.prefix + "{" + strings.ReplaceAll(hashTag(resource), "}", "_") + "}:" + resource
}

// repliesKey returns the key in which exec.lua saves a call's long replies, so that a retry can
// return them without rerunning the commands. The key is in markKey's hash slot.
func (s *Store) repliesKey(markKey string, l lane) string {
	return s.prefix + "{" + hashTag(markKey) + "}replies:" + l.id
}

// firstSlotTag is a hash tag for hash slot 0. It equals slotTags()[0].
const firstSlotTag = 3560

// floorKey returns the key that holds the highest fence ID deleted by Forget. A single server has
// one floor key. A Cluster (slotted) has one per hash slot, and we return the one in markKey's hash
// slot.
func (s *Store) floorKey(markKey string, slotted bool) string {
	// Default to the key for hash slot 0. This is safe even on a Cluster that we have not detected
	// yet: for a mark in any other hash slot, Redis rejects the script with CROSSSLOT.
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

// parseID validates a value from Redis against pattern, and returns the fence ID at its start.
func parseID(pattern *regexp.Regexp, stored string) (id int64, ok bool) {
	if !pattern.MatchString(stored) {
		return 0, false
	}
	id, err := strconv.ParseInt(stored[:19], 10, 64)
	return id, err == nil
}

func corruptError(key string) error { return fmt.Errorf("%w in key %q", ErrCorrupt, shorten.Text(key)) }

// markRefusal returns the error for a fence that does not match the stored mark. stored is empty if
// there is no mark.
func markRefusal(f fencedstore.Fence, key, stored string) error {
	newest, ok := parseID(markPattern, stored)
	if !ok && stored != "" {
		return corruptError(key)
	}
	return refusals.New(f, newest)
}

// floorRefusal returns the error for a fence whose resource has no mark: ErrNotClaimed if f.ID
// exceeds floor, and otherwise ErrStale. floor is the highest ID that Forget has deleted, or empty.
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
