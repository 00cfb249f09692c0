package redisstore

import (
	"fmt"
	"strings"

	"github.com/redis/go-redis/v9"
)

// MaxArgs is the most words in one command. Redis's Lua cannot pass 8,000.
const MaxArgs = 7900

// keySpec says which words of a command are keys, as COMMAND INFO does.
type keySpec struct{ first, last, step int }

// keySpecs has the supported commands. A script must declare its keys, or it could fail halfway
// while a slot migrates.
var keySpecs = func() map[string]keySpec {
	specs := make(map[string]keySpec)
	for spec, names := range map[keySpec]string{
		{1, 1, 1}: `append decr decrby getdel getex getset incr incrby incrbyfloat psetex set setbit setex setnx setrange
			expire expireat persist pexpire pexpireat hdel hincrby hincrbyfloat hmset hset hsetnx
			linsert lpop lpush lpushx lrem lset ltrim rpop rpush rpushx sadd spop srem geoadd pfadd
			zadd zincrby zpopmax zpopmin zrem zremrangebylex zremrangebyrank zremrangebyscore
			xack xadd xautoclaim xclaim xdel xtrim`,
		{1, 2, 1}:       "copy lmove rename renamenx rpoplpush smove zrangestore",
		{1, MaxArgs, 1}: "del pfmerge sdiffstore sinterstore sunionstore unlink",
		{1, MaxArgs, 2}: "mset msetnx",
		{2, 2, 1}:       "xgroup",
	} {
		for name := range strings.FieldsSeq(names) {
			specs[name] = spec
		}
	}
	return specs
}()

// appendKeys checks cmd and appends its keys. keys[0] is the key of the mark.
func (s *Store) appendKeys(keys []string, cmd redis.Cmder) ([]string, error) {
	refuse := func(format string, args ...any) ([]string, error) {
		return nil, pkg.Invalid(fmt.Sprintf("command %.40q", cmd.Name()), fmt.Sprintf(format, args...))
	}
	words := cmd.Args()
	spec, ok := keySpecs[cmd.Name()]
	switch {
	case !ok:
		return refuse("is not a supported write")
	case len(words) <= spec.first || len(words) > MaxArgs:
		return refuse("must have a key and at most %d words, but has %d", MaxArgs, len(words))
	case resultSetter(cmd) == nil:
		return refuse("has a result of type %T: queue it with Do", cmd)
	}
	for i := spec.first; i <= spec.last && i < len(words); i += spec.step {
		key, ok := words[i].(string)
		switch {
		case !ok:
			return refuse("has a key of type %T, not string", words[i])
		case strings.HasPrefix(key, s.prefix+"{"):
			return refuse("would change the mark %q", key)
		case s.cluster != nil && hashTag(key) != hashTag(keys[0]):
			return refuse("has key %q, which lacks the resource's hash tag %q", key, "{"+hashTag(keys[0])+"}")
		}
		keys = append(keys, key)
	}
	return keys, nil
}

// resultSetter returns a function that gives cmd its reply, or nil for an unsupported type.
func resultSetter(cmd redis.Cmder) func(reply any) error {
	switch c := cmd.(type) {
	case *redis.Cmd:
		return setter(c.SetVal, (*redis.Cmd).Result)
	case *redis.StatusCmd:
		return setter(c.SetVal, (*redis.Cmd).Text)
	case *redis.StringCmd:
		return setter(c.SetVal, (*redis.Cmd).Text)
	case *redis.IntCmd:
		return setter(c.SetVal, (*redis.Cmd).Int64)
	case *redis.FloatCmd:
		return setter(c.SetVal, (*redis.Cmd).Float64)
	case *redis.StringSliceCmd:
		return setter(c.SetVal, (*redis.Cmd).StringSlice)
	case *redis.BoolCmd:
		return func(reply any) error {
			c.SetVal(reply == "OK" || reply == int64(1))
			return nil
		}
	}
	return nil
}

func setter[T any](set func(T), convert func(*redis.Cmd) (T, error)) func(any) error {
	return func(reply any) error {
		if reply == nil {
			return redis.Nil
		}
		value, err := convert(redis.NewCmdResult(reply, nil))
		set(value)
		return err
	}
}
