package redisstore

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/internal/shorten"
)

// batch is a list of checked commands, in the form that exec.lua takes. A command of more than
// MaxArgs words is sent in several parts.
type batch struct {
	cmds        []redis.Cmder
	partCounts  []int // how many parts each command was split into
	keys        []string
	channels    []string // SPUBLISH channels: not keys, but they must be in the same hash slot
	args        []any
	needsMemory bool // a server at maxmemory must refuse the batch

	deletable        map[string]bool // the keys that the commands so far may delete
	mayUseDeletedKey bool
}

// newBatch validates and encodes cmds. They must not touch the store's own keys, which begin with
// prefix.
func newBatch(cmds []redis.Cmder, prefix string) (*batch, error) {
	b := &batch{cmds: cmds, partCounts: make([]int, 0, len(cmds)), keys: make([]string, 0, len(cmds)), args: make([]any, 0, 6*len(cmds))}
	for _, cmd := range cmds {
		if err := b.add(cmd, prefix); err != nil {
			return nil, pkg.Invalid(fmt.Sprintf("command %q", shorten.Text(cmd.Name())), err.Error())
		}
	}
	return b, nil
}

// add validates cmd and appends it to the batch. Errors are fragments such as "is not supported",
// to which newBatch adds the command's name.
func (b *batch) add(cmd redis.Cmder, prefix string) error {
	name := cmd.Name()
	words := cmd.Args()
	spec, err := checkCommand(name, words)
	if err != nil {
		return err
	}
	if resultSetter(cmd) == nil {
		return fmt.Errorf("has a result of type %T: queue it with Do", cmd)
	}
	for _, word := range spec.keys(words) {
		key, ok := wordText(word)
		if !ok {
			return fmt.Errorf("has a key of type %T, not string", word)
		}
		if strings.HasPrefix(key, prefix+"{") {
			return fmt.Errorf("names the store's own key %q", shorten.Text(key))
		}
		b.keys = append(b.keys, key)
	}
	if name == "spublish" {
		channel, _ := wordText(words[1])
		b.channels = append(b.channels, channel)
	}
	parts, err := split(name, words)
	for _, part := range parts {
		b.args = append(append(b.args, len(part), name), part[1:]...)
		b.trackDeletes(name, part, spec.keys(part))
	}
	b.partCounts = append(b.partCounts, len(parts))
	if spec.needsMemory {
		b.needsMemory = true
	}
	return err
}

// checkTag returns an error unless all keys have the hash tag.
func (b *batch) checkTag(tag string) error {
	for _, names := range [][]string{b.keys, b.channels} {
		for _, name := range names {
			if hashTag(name) != tag {
				return pkg.Invalid(fmt.Sprintf("key %q", shorten.Text(name)), fmt.Sprintf("lacks the resource's hash tag %q", "{"+tag+"}"))
			}
		}
	}
	return nil
}

// isAnsweredBy reports whether replies is complete: it has one reply for each command sent, or
// stops early with an error.
func (b *batch) isAnsweredBy(replies []any) bool {
	parts := 0
	for _, n := range b.partCounts {
		parts += n
	}
	if len(replies) == 0 || len(replies) >= parts {
		return len(replies) == parts
	}
	_, stopped := replies[len(replies)-1].(error)
	return stopped
}

// setResults gives each command its result, and returns the first failure.
func (b *batch) setResults(replies []any) error {
	var first error
	for i, cmd := range b.cmds {
		if len(replies) == 0 {
			return failAll(b.cmds[i:], first)
		}
		n := min(b.partCounts[i], len(replies))
		reply := mergeReplies(cmd.Name(), replies[:n])
		replies = replies[n:]
		if err, failed := reply.(error); failed {
			cmd.SetErr(&CommandError{Index: i, Err: err})
			first = cmp.Or(first, cmd.Err())
		} else {
			cmd.SetErr(resultSetter(cmd)(restoreIntegers(cmd.Name(), reply)))
		}
	}
	return first
}
