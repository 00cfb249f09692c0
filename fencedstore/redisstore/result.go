package redisstore

import (
	"cmp"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

// restoreIntegers parses the large integers that exec.lua returns as strings to avoid rounding.
func restoreIntegers(name string, reply any) any {
	switch name {
	case "incr", "incrby", "decr", "decrby", "hincrby", "bitfield", "ttl", "pttl", "expiretime", "pexpiretime":
		switch r := reply.(type) {
		case string:
			if n, err := strconv.ParseInt(r, 10, 64); err == nil {
				return n
			}
		case []any:
			for i := range r {
				r[i] = restoreIntegers(name, r[i])
			}
		}
	}
	return reply
}

// resultSetter returns a function that decodes a RESP2 reply into cmd as go-redis would, or nil if
// cmd's type is unsupported. The caller must pass that function's error to cmd.SetErr.
func resultSetter(cmd redis.Cmder) func(reply any) error {
	switch c := cmd.(type) {
	case *redis.Cmd:
		return setter(c.SetVal, func(_ *decoder, reply any) any { return reply })
	case *redis.StatusCmd:
		return setter(c.SetVal, (*decoder).text)
	case *redis.StringCmd:
		return setter(c.SetVal, (*decoder).text)
	case *redis.IntCmd:
		return setter(c.SetVal, (*decoder).integer)
	case *redis.FloatCmd:
		return setter(c.SetVal, (*decoder).float)
	case *redis.BoolCmd: // a nil reply means false, not redis.Nil
		return func(reply any) error { return setter(c.SetVal, (*decoder).boolean)(cmp.Or[any](reply, "")) }
	case *redis.DurationCmd:
		return setter(c.SetVal, func(d *decoder, reply any) time.Duration { return d.duration(reply, cmd.Name()) })
	case *redis.SliceCmd:
		return setter(c.SetVal, (*decoder).list)
	case *redis.StringSliceCmd:
		return setter(c.SetVal, listOf((*decoder).text))
	case *redis.IntSliceCmd:
		return setter(c.SetVal, listOf((*decoder).integer))
	case *redis.FloatSliceCmd:
		return setter(c.SetVal, listOf((*decoder).float))
	case *redis.BoolSliceCmd:
		return setter(c.SetVal, listOf((*decoder).boolean))
	case *redis.MapStringStringCmd:
		return setter(c.SetVal, mapOf((*decoder).text))
	case *redis.StringStructMapCmd:
		return setter(c.SetVal, (*decoder).set)
	case *redis.ZSliceCmd:
		return setter(c.SetVal, (*decoder).scores)
	case *redis.KeyValuesCmd:
		return pairSetter(c.SetVal, listOf((*decoder).text))
	case *redis.ZSliceWithKeyCmd:
		return pairSetter(c.SetVal, listOf((*decoder).scored))
	case *redis.XMessageSliceCmd:
		return setter(c.SetVal, listOf((*decoder).message))
	case *redis.XStreamSliceCmd:
		return setter(c.SetVal, listOf((*decoder).stream))
	case *redis.XAutoClaimCmd:
		return pairSetter(func(start string, claimed []redis.XMessage) { c.SetVal(claimed, start) }, listOf((*decoder).message))
	case *redis.XAutoClaimJustIDCmd:
		return pairSetter(func(start string, ids []string) { c.SetVal(ids, start) }, listOf((*decoder).text))
	}
	return nil
}

func setter[T any](set func(T), decode func(*decoder, any) T) func(any) error {
	return func(reply any) error {
		if reply == nil {
			return redis.Nil
		}
		var d decoder
		set(decode(&d, reply))
		return d.err
	}
}

// pairSetter returns a result setter for a reply of the form [string, value], such as LMPOP's key
// and elements.
func pairSetter[T any](set func(string, T), decode func(*decoder, any) T) func(any) error {
	return func(reply any) error {
		if reply == nil {
			return redis.Nil
		}
		var d decoder
		text, value := d.pair(reply)
		set(text, decode(&d, value))
		return d.err
	}
}

// decoder converts replies, and keeps the first error.
type decoder struct{ err error }

func (d *decoder) fail(err error) {
	if d.err == nil {
		d.err = err
	}
}

func (d *decoder) text(reply any) string {
	switch r := reply.(type) {
	case string:
		return r
	case int64:
		return strconv.FormatInt(r, 10)
	case nil:
	default:
		d.fail(unexpectedReply(reply))
	}
	return ""
}

func (d *decoder) integer(reply any) int64 {
	switch r := reply.(type) {
	case int64:
		return r
	case nil:
		d.fail(redis.Nil)
		return 0
	}
	n, err := strconv.ParseInt(d.text(reply), 10, 64)
	d.fail(err)
	return n
}

func (d *decoder) float(reply any) float64 {
	if reply == nil {
		return 0
	}
	n, err := strconv.ParseFloat(d.text(reply), 64)
	d.fail(err)
	return n
}

func (d *decoder) boolean(reply any) bool {
	text := d.text(reply)
	return text == "OK" || text == "1"
}

// duration decodes the reply of TTL, PTTL or the like. The special values -1 (no expiry) and -2 (no
// such key) are returned unscaled.
func (d *decoder) duration(reply any, name string) time.Duration {
	n := d.integer(reply)
	switch {
	case n < 0:
		return time.Duration(n)
	case strings.HasPrefix(name, "p"):
		return time.Duration(n) * time.Millisecond
	}
	return time.Duration(n) * time.Second
}

func (d *decoder) list(reply any) []any {
	list, ok := reply.([]any)
	if !ok {
		d.fail(unexpectedReply(reply))
	}
	return list
}

func (d *decoder) pair(reply any) (string, any) {
	list := d.list(reply)
	if len(list) < 2 {
		d.fail(unexpectedReply(reply))
		return "", nil
	}
	return d.text(list[0]), list[1]
}

func listOf[T any](decode func(*decoder, any) T) func(*decoder, any) []T {
	return func(d *decoder, reply any) []T {
		list := d.list(reply)
		values := make([]T, len(list))
		for i, item := range list {
			values[i] = decode(d, item)
		}
		return values
	}
}

// mapOf reads a list of alternating names and values.
func mapOf[T any](decode func(*decoder, any) T) func(*decoder, any) map[string]T {
	return func(d *decoder, reply any) map[string]T {
		list := d.list(reply)
		values := make(map[string]T, len(list)/2)
		for i := 0; i+1 < len(list); i += 2 {
			values[d.text(list[i])] = decode(d, list[i+1])
		}
		return values
	}
}

func (d *decoder) set(reply any) map[string]struct{} {
	members := make(map[string]struct{})
	for _, member := range d.list(reply) {
		members[d.text(member)] = struct{}{}
	}
	return members
}

func (d *decoder) scored(reply any) redis.Z {
	member, score := d.pair(reply)
	return redis.Z{Member: member, Score: d.float(score)}
}

// scores reads a list of alternating members and scores.
func (d *decoder) scores(reply any) []redis.Z {
	list := d.list(reply)
	scores := make([]redis.Z, len(list)/2)
	for i := range scores {
		scores[i] = d.scored(list[2*i:])
	}
	return scores
}

func (d *decoder) message(reply any) redis.XMessage {
	id, fields := d.pair(reply)
	message := redis.XMessage{ID: id}
	if fields != nil { // nil if the message was deleted while it was pending
		message.Values = mapOf(func(d *decoder, value any) any { return d.text(value) })(d, fields)
	}
	if list := d.list(reply); len(list) == 4 { // XREADGROUP with CLAIM
		message.MillisElapsedFromDelivery = d.integer(list[2])
		message.DeliveredCount = d.integer(list[3])
	}
	return message
}

func (d *decoder) stream(reply any) redis.XStream {
	name, messages := d.pair(reply)
	return redis.XStream{Stream: name, Messages: listOf((*decoder).message)(d, messages)}
}
