package redisstore

import (
	"strconv"
	"strings"
	"sync"

	"github.com/redis/go-redis/v9"
)

const slotCount = 16384

// hashTag returns the part of key that decides its Cluster slot.
func hashTag(key string) string {
	_, rest, _ := strings.Cut(key, "{")
	if tag, _, closed := strings.Cut(rest, "}"); closed && tag != "" {
		return tag
	}
	return key
}

// slotOf returns the Cluster slot of key, which is the CRC-16/XMODEM of its hash tag.
func slotOf(key string) uint16 {
	var crc uint16
	for _, b := range []byte(hashTag(key)) {
		crc ^= uint16(b) << 8
		for range 8 {
			crc = crc<<1 ^ crc>>15*0x1021
		}
	}
	return crc % slotCount
}

// slotTags maps each hash slot to a hash tag for it: the smallest positive number that hashes to
// that slot.
var slotTags = sync.OnceValue(func() *[slotCount]int32 {
	var tags [slotCount]int32
	found := 0
	for n := int32(1); found < slotCount; n++ {
		if slot := slotOf(strconv.Itoa(int(n))); tags[slot] == 0 {
			tags[slot] = n
			found++
		}
	}
	return &tags
})

// withSlots calls fn, and tells it whether the server uses hash slots, as a Cluster does. We assume
// not, until the server returns CROSSSLOT. fn is then retried with slotted set to true.
func (s *Store) withSlots(fn func(slotted bool) error) error {
	// Do not infer slotted from the client's type. Both Clients and ClusterClients can connect to
	// one Sentinel deployment, and they would disagree on the key in which Forget saves the highest
	// deleted ID.
	slotted := s.slotted.Load()
	err := fn(slotted)
	if !slotted && redis.HasErrorPrefix(err, "CROSSSLOT") {
		s.slotted.Store(true)
		return fn(true)
	}
	return err
}

// isMigrating reports whether a script was rejected because its hash slot is migrating. During a
// migration, Redis runs a script only if all its keys exist on the same node.
func isMigrating(err error) bool { return err != nil && redis.HasErrorPrefix(err, "TRYAGAIN") }
