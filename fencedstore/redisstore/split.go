package redisstore

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
)

// MaxArgs is the maximum number of words (name and arguments) that the store sends in one command,
// because Lua in Redis fails at 8,000. A command with a longer list of keys, members, fields or
// IDs, such as SADD, is split into several commands, whose results are merged. Other commands, such
// as MSETNX and XADD, must stay within MaxArgs.
const MaxArgs = 7900

// splitSpec describes a command that ends in a list of items, and can run in parts.
type splitSpec struct {
	head  int                // words before the list, not counting options: 2 for "HSET key"
	width int                // words per item: 2 for HSET's "field value"
	merge func(a, b any) any // combines the replies of two parts
	// valid, if not nil, checks each item before a long command is split. One bad item makes a
	// whole ZADD fail, but a split ZADD would be partly applied.
	valid func(item []any) bool
}

var splitSpecs = func() map[string]splitSpec {
	specs := make(map[string]splitSpec)
	add := func(spec splitSpec, names string) {
		for name := range strings.FieldsSeq(names) {
			specs[name] = spec
		}
	}
	add(splitSpec{1, 1, sumReplies, nil}, "del exists touch unlink")
	add(splitSpec{1, 1, concatReplies, nil}, "mget")
	add(splitSpec{1, 2, lastReply, nil}, "mset")
	add(splitSpec{2, 1, sumReplies, nil}, "hdel sadd srem zrem")
	add(splitSpec{2, 1, concatReplies, nil}, "hmget smismember zmscore")
	add(splitSpec{2, 1, lastReply, nil}, "lpush lpushx rpush rpushx")
	add(splitSpec{2, 1, maxReply, nil}, "pfadd")
	add(splitSpec{2, 2, sumReplies, nil}, "hset")
	add(splitSpec{2, 2, lastReply, nil}, "hmset")
	add(splitSpec{2, 2, sumReplies, hasValidScore}, "zadd")
	add(splitSpec{2, 3, sumReplies, hasValidCoordinates}, "geoadd")
	add(splitSpec{2, 1, sumReplies, isStreamID}, "xdel")
	add(splitSpec{3, 1, sumReplies, isStreamID}, "xack")
	return specs
}()

// split divides a long command into equivalent commands of at most MaxArgs words. The caller adds
// the command's name to the error.
func split(name string, words []any) ([][]any, error) {
	if len(words) <= MaxArgs {
		return [][]any{words}, nil
	}
	spec, ok := splitSpecs[name]
	if !ok {
		return nil, fmt.Errorf("must have at most %d words, but has %d", MaxArgs, len(words))
	}
	head := spec.head
	if name == "zadd" || name == "geoadd" {
		for isOption := isKeyword("nx", "xx", "gt", "lt", "ch"); head < MaxArgs/2 && isOption(words[head]); {
			head++
		}
	}
	for item := range slices.Chunk(words[head:], spec.width) {
		if len(item) < spec.width || (spec.valid != nil && !spec.valid(item)) {
			return nil, fmt.Errorf("has a malformed item among its %d words", len(words))
		}
	}
	var parts [][]any
	for items := range slices.Chunk(words[head:], (MaxArgs-head)/spec.width*spec.width) {
		parts = append(parts, slices.Concat(words[:head], items))
	}
	return parts, nil
}

// isFloatInRange reports whether word is a number from -limit to limit, in a form that both Go and
// Redis accept.
func isFloatInRange(word any, limit float64) bool {
	text, _ := wordText(word)
	n, err := strconv.ParseFloat(text, 64)
	mantissa, _, _ := strings.Cut(strings.ToLower(text), "e")
	underflows := n == 0 && strings.ContainsAny(mantissa, "123456789")
	return err == nil && math.Abs(n) <= limit && !underflows && !strings.ContainsAny(text, "_xX")
}

func hasValidScore(item []any) bool { return isFloatInRange(item[0], math.Inf(1)) }

func hasValidCoordinates(item []any) bool {
	return isFloatInRange(item[0], 180) && isFloatInRange(item[1], 85.05112878)
}

func isStreamID(item []any) bool {
	text, _ := wordText(item[0])
	for _, digits := range strings.SplitN(text, "-", 2) {
		if _, err := strconv.ParseUint(digits, 10, 64); err != nil {
			return false
		}
	}
	return true
}

// mergeReplies combines the replies to the parts of a split command. If a part has failed, its
// error stands for the whole command, because an error such as WRONGTYPE hits all parts.
func mergeReplies(name string, replies []any) any {
	merged := replies[0]
	for _, reply := range replies[1:] {
		if _, failed := merged.(error); failed {
			break
		}
		if _, failed := reply.(error); failed {
			return reply
		}
		merged = splitSpecs[name].merge(merged, reply)
	}
	return merged
}

func sumReplies(a, b any) any {
	x, _ := a.(int64)
	y, _ := b.(int64)
	return x + y
}

func maxReply(a, b any) any {
	x, _ := a.(int64)
	y, _ := b.(int64)
	return max(x, y)
}

func concatReplies(a, b any) any {
	x, _ := a.([]any)
	y, _ := b.([]any)
	return append(x, y...)
}

func lastReply(_, b any) any { return b }
