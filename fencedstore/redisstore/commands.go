package redisstore

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// commandSpec is what COMMAND INFO says of a command.
type commandSpec struct {
	arity int // the number of words (name and arguments); -n means at least n
	// needsMemory says that the command must be refused when Redis is at maxmemory. Even reads need
	// memory, because we save their replies in Redis for retries. Only writes that add no data,
	// such as DEL, are exempt.
	needsMemory bool
	// keys returns the words that are keys. A script must declare them, or it could fail halfway
	// while a hash slot migrates.
	keys func(words []any) []any
}

// commandSpecs lists the supported commands as NAME/ARITY. A trailing * means that the command may
// run at maxmemory. A command that Redis 6.2 lacks must also be listed in exec.lua, and a command
// that can delete a key in deletableKeys.
var commandSpecs = func() map[string]commandSpec {
	specs := make(map[string]commandSpec)
	add := func(keys func([]any) []any, list string) {
		for entry := range strings.FieldsSeq(list) {
			entry, frees := strings.CutSuffix(entry, "*")
			name, digits, _ := strings.Cut(entry, "/")
			arity, _ := strconv.Atoi(digits)
			specs[name] = commandSpec{arity, !frees, keys}
		}
	}
	add(func(w []any) []any { return w[1:2] }, `
		append/3 decr/2 decrby/3 delex/-2* delifeq/3* get/2 getdel/2* getex/-2* getrange/4 getset/3 incr/2 incrby/3 incrbyfloat/3
		psetex/4 set/-3 setex/4 setnx/3 setrange/4 strlen/2
		bitcount/-2 bitfield/-2 bitpos/-3 getbit/3 setbit/4 geoadd/-5 pfadd/-2
		expire/-3* expireat/-3* expiretime/2 persist/2* pexpire/-3* pexpireat/-3* pexpiretime/2 pttl/2 restore/-4 ttl/2 type/2
		hdel/-3* hexists/3 hget/3 hgetall/2 hincrby/4 hincrbyfloat/4 hkeys/2 hlen/2 hmget/-3 hmset/-4 hset/-4 hsetnx/4 hvals/2
		hexpire/-6 hexpireat/-6 hgetdel/-5* hgetex/-5 hpersist/-5* hpexpire/-6 hpexpireat/-6 hsetex/-6
		lindex/3 linsert/5 llen/2 lpop/-2* lpos/-3 lpush/-3 lpushx/-3 lrange/4 lrem/4* lset/4 ltrim/4* rpop/-2* rpush/-3 rpushx/-3
		sadd/-3 scard/2 sismember/3 smembers/2 smismember/-3 spop/-2* srem/-3*
		zadd/-4 zcard/2 zcount/4 zincrby/4 zmscore/-3 zpopmax/-2* zpopmin/-2* zrange/-4 zrangebylex/-4 zrangebyscore/-4 zrank/-3
		zrem/-3* zremrangebylex/4* zremrangebyrank/4* zremrangebyscore/4* zrevrange/-4 zrevrangebylex/-4 zrevrangebyscore/-4 zrevrank/-3 zscore/3
		xack/-4* xackdel/-6* xadd/-5 xautoclaim/-6* xcfgset/-2* xclaim/-6* xdel/-3* xdelex/-5*
		xlen/2 xrange/-4 xrevrange/-4 xsetid/-3 xtrim/-4*`)
	add(func(w []any) []any { return w[1:3] },
		"copy/-3 geosearchstore/-8 lmove/5 rename/3* renamenx/3* rpoplpush/3 smove/4* zrangestore/-5")
	add(func(w []any) []any { return w[1:] },
		"del/-2* exists/-2 mget/-2 pfcount/-2 pfmerge/-2 sdiff/-2 sdiffstore/-3 sinter/-2 sinterstore/-3 sunion/-2 sunionstore/-3 touch/-2 unlink/-2*")
	add(func(w []any) []any { return w[2:] }, "bitop/-4")
	add(func(w []any) []any { return w[2:3] },
		"xgroup|create/-5 xgroup|createconsumer/5 xgroup|delconsumer/5* xgroup|destroy/4* xgroup|setid/-5*")
	add(func(w []any) []any { return countedKeys(w[1:]) }, "lmpop/-4* zmpop/-4*")
	add(func(w []any) []any { return slices.Concat(w[1:2], countedKeys(w[2:])) }, "zdiffstore/-4 zinterstore/-4 zunionstore/-4")
	add(pairedKeys, "mset/-3 msetnx/-3")
	add(countedPairKeys, "msetex/-4")
	add(streamKeys, "xreadgroup/-7*")
	add(func([]any) []any { return nil }, "publish/3 spublish/3")
	return specs
}()

// countedKeys returns the keys in "numkeys key...". It leaves an invalid numkeys for Redis to
// reject.
func countedKeys(words []any) []any {
	text, _ := wordText(words[0])
	n, _ := strconv.Atoi(text)
	return words[1 : 1+min(max(n, 0), len(words)-1)]
}

func pairedKeys(words []any) []any {
	keys := make([]any, 0, len(words)/2)
	for i := 1; i < len(words); i += 2 {
		keys = append(keys, words[i])
	}
	return keys
}

// countedPairKeys returns the keys in "MSETEX numkeys key value ... [options]".
func countedPairKeys(words []any) []any {
	return countedKeys(slices.Concat(words[1:2], pairedKeys(words[1:])))
}

// streamKeys returns the keys in "XREADGROUP ... STREAMS key... id...", which has one ID per key.
func streamKeys(words []any) []any {
	_, streams := cutStreams(words)
	return streams[:len(streams)/2]
}

// cutStreams splits "XREADGROUP GROUP group consumer options... STREAMS streams..." into its two
// lists.
func cutStreams(words []any) (options, streams []any) {
	words = words[4:]
	if i := slices.IndexFunc(words, isKeyword("streams")); i >= 0 {
		return words[:i], words[i+1:]
	}
	return words, nil
}

func isKeyword(keywords ...string) func(word any) bool {
	return func(word any) bool {
		text, _ := wordText(word)
		return slices.Contains(keywords, strings.ToLower(text))
	}
}

// checkCommand rejects a command that is unsupported or cannot run in a script. Like MULTI, it also
// rejects a wrong number of arguments up front. The caller adds the command's name to the error.
func checkCommand(name string, words []any) (commandSpec, error) {
	if name == "xgroup" && len(words) > 1 {
		subcommand, _ := wordText(words[1])
		name += "|" + strings.ToLower(subcommand)
	}
	spec, ok := commandSpecs[name]
	switch {
	case !ok:
		return spec, errors.New("is not supported")
	case spec.arity > 0 && len(words) != spec.arity:
		return spec, fmt.Errorf("must have %d words, but has %d", spec.arity, len(words))
	case len(words) < -spec.arity:
		return spec, fmt.Errorf("must have at least %d words, but has %d", -spec.arity, len(words))
	}
	switch name {
	case "xreadgroup":
		if options, _ := cutStreams(words); slices.ContainsFunc(options, isKeyword("block")) {
			return spec, errors.New("must not block: set XReadGroupArgs.Block to -1")
		}
	case "bitfield":
		if slices.ContainsFunc(words[2:], isWideField) {
			return spec, errors.New("has a field of more than 53 bits, which a script would round")
		}
	}
	return spec, nil
}

// isWideField reports whether word is a BITFIELD integer type, such as u63, that is too wide for
// the 53 bits of a Lua number.
func isWideField(word any) bool {
	text, _ := wordText(word)
	digits := strings.TrimLeft(text, "iuIU")
	bits, _ := strconv.Atoi(digits)
	return digits != text && bits > 53
}
