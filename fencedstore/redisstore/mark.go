package redisstore

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/guard"
)

// hashTag returns the part of key that decides its Cluster slot.
func hashTag(key string) string {
	_, rest, _ := strings.Cut(key, "{")
	if tag, _, closed := strings.Cut(rest, "}"); closed && tag != "" {
		return tag
	}
	return key
}

// markKey is in the slot that resource would have as a key. The exception is a name with a
// stray closing brace, which no tag can contain.
func (s *Store) markKey(resource string) string {
	return s.prefix + "{" + strings.ReplaceAll(hashTag(resource), "}", "_") + "}:" + resource
}

func formatMark(f fencedstore.Fence) string {
	return fmt.Sprintf("%019d:%s", f.ID, guard.HolderHash(f))
}

var markPattern = regexp.MustCompile(`^[0-9]{19}:[0-9a-f]{32}$`)

// refusal returns the error for a stored mark that is not f's. It is empty before the first claim.
func refusal(f fencedstore.Fence, key, stored string) error {
	if stored == "" {
		return guard.Refusal(f, 0)
	}
	digits, _, _ := strings.Cut(stored, ":")
	newest, err := strconv.ParseInt(digits, 10, 64)
	if err != nil || !markPattern.MatchString(stored) {
		return fmt.Errorf("%w in key %q", ErrCorrupt, key)
	}
	return guard.Refusal(f, newest)
}
