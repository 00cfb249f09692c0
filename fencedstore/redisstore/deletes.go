package redisstore

import (
	"slices"
	"strconv"
)

// deletableKeys returns those of a command's keys that the command may delete. Redis also deletes a
// key that becomes empty, or whose new expiry is in the past.
func deletableKeys(name string, words, keys []any) []any {
	mayDelete := false
	switch name {
	case "del", "unlink", "lmpop", "zmpop":
		return keys
	case "delex", "delifeq", "getdel", "rename", "renamenx", "expireat", "pexpireat", "bitop",
		"hdel", "hgetdel", "hgetex", "hsetex", "hexpireat", "hpexpireat",
		"lmove", "lpop", "lrem", "rpop", "rpoplpush", "sdiffstore", "sinterstore", "smove", "spop", "srem",
		"zpopmax", "zpopmin", "zrem", "zremrangebylex", "zremrangebyrank", "zremrangebyscore",
		"zdiffstore", "zinterstore", "zrangestore", "geosearchstore":
		return keys[:1]
	case "set", "restore", "msetex":
		mayDelete = slices.ContainsFunc(words[3:], isKeyword("exat", "pxat", "absttl"))
	case "getex":
		mayDelete = slices.ContainsFunc(words[2:], isKeyword("exat", "pxat"))
	case "expire", "pexpire", "hexpire", "hpexpire":
		ttl, _ := wordInt(words[2])
		mayDelete = ttl <= 0
	case "ltrim":
		start, hasStart := wordInt(words[2])
		stop, hasStop := wordInt(words[3])
		keepsAnEnd := (start == 0 && stop >= 0) || (start <= 0 && stop == -1)
		mayDelete = !hasStart || !hasStop || !keepsAnEnd
	}
	if mayDelete {
		return keys
	}
	return nil
}

func wordInt(word any) (n int64, ok bool) {
	text, _ := wordText(word)
	n, err := strconv.ParseInt(text, 10, 64)
	return n, err == nil
}

// trackDeletes notes whether a command names a key that an earlier command may have deleted, and
// which keys the command may delete itself.
func (b *batch) trackDeletes(name string, words, keys []any) {
	for _, word := range keys {
		if key, _ := wordText(word); b.deletable[key] {
			b.mayUseDeletedKey = true
		}
	}
	for _, word := range deletableKeys(name, words, keys) {
		if b.deletable == nil {
			b.deletable = make(map[string]bool)
		}
		key, _ := wordText(word)
		b.deletable[key] = true
	}
}
