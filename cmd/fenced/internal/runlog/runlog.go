// Package runlog keeps in Redis what fenced run remembers beside the lock: the last run of a name,
// the keys of --once, and requests to stop. Every key expires.
package runlog

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

// Run is one run of a command. Its JSON is stored, and printed by status.
type Run struct {
	// Fence is 0 for a run that failed before it had the lock.
	Fence     int64     `json:"fence,omitempty"`
	Label     string    `json:"label"`
	Once      string    `json:"once,omitempty"`
	StartedAt time.Time `json:"started_at"`
	// KillAfterMS is how long the job may take to end after a request to stop.
	KillAfterMS int64 `json:"kill_after_ms,omitempty"`
	// EndedAt and ExitCode are missing if fenced was killed or cut off.
	EndedAt  time.Time `json:"ended_at,omitzero"`
	ExitCode *int      `json:"exit_code,omitempty"`
	// Error explains an ExitCode that is not the command's.
	Error string `json:"error,omitempty"`
}

// Log is the records of one name.
type Log struct {
	servers []redis.UniversalClient
	prefix  string
	name    string
}

// New returns the Log of name. Several servers are a quorum, of which a majority must answer.
func New(servers []redis.UniversalClient, prefix, name string) Log { return Log{servers, prefix, name} }

// key has no braces, so that it cannot pass for the key of a lock.
func (l Log) key(kind string) string { return l.prefix + "run/" + url.PathEscape(l.name) + "/" + kind }

// OnceKey names the success of key among those of all names, in Redis and in Postgres.
func OnceKey(name, key string) string { return Log{name: name}.onceKey(key) }

func (l Log) onceKey(key string) string { return l.key("once/" + url.PathEscape(key)) }

// putScript sets a value that begins with a fence, unless the old value has a higher one.
var putScript = redis.NewScript(`
local old = tonumber(string.match(redis.call('GET', KEYS[1]) or '', '^%d+'))
if old and old > tonumber(string.match(ARGV[1], '^%d+')) then return 0 end
redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])
return 1`)

func (l Log) put(ctx context.Context, key string, run Run, ttl time.Duration) error {
	data, err := json.Marshal(run)
	if err != nil {
		return err
	}
	value := strconv.FormatInt(run.Fence, 10) + ":" + string(data)
	_, err = askMajority(ctx, l.servers, func(ctx context.Context, server redis.UniversalClient) (string, error) {
		return "", putScript.Run(ctx, server, []string{key}, value, ttl.Milliseconds()).Err()
	})
	return err
}

// get returns the run with the highest fence, or nil.
func (l Log) get(ctx context.Context, key string) (newest *Run, _ error) {
	values, err := askMajority(ctx, l.servers, func(ctx context.Context, server redis.UniversalClient) (string, error) {
		return server.Get(ctx, key).Result()
	})
	if err != nil {
		return nil, err
	}
	for _, value := range slices.DeleteFunc(values, func(v string) bool { return v == "" }) {
		var run Run
		if _, data, _ := strings.Cut(value, ":"); json.Unmarshal([]byte(data), &run) != nil {
			return nil, fmt.Errorf("the key %s has a value that this release cannot read", key)
		}
		if newest == nil || cmp.Or(cmp.Compare(run.Fence, newest.Fence), run.StartedAt.Compare(newest.StartedAt)) > 0 {
			newest = &run
		}
	}
	return newest, nil
}

// Record keeps run for ttl: as the newest start, the newest end, or the newest early failure.
func (l Log) Record(ctx context.Context, run Run, ttl time.Duration) error {
	switch {
	case run.Fence == 0:
		return l.put(ctx, l.key("failed"), run, ttl)
	case run.EndedAt.IsZero():
		return l.put(ctx, l.key("started"), run, ttl)
	}
	return l.put(ctx, l.key("ended"), run, ttl)
}

// Started returns the newest start, or nil.
func (l Log) Started(ctx context.Context) (*Run, error) { return l.get(ctx, l.key("started")) }

// Last returns the newest run that is over, or nil. running is the fence of the lock's holder.
func (l Log) Last(ctx context.Context, running int64) (*Run, error) {
	last, err := l.lastWithLock(ctx, running)
	if err != nil {
		return nil, err
	}
	failed, err := l.get(ctx, l.key("failed"))
	if failed != nil && endedAfter(failed, last) {
		return failed, nil
	}
	return last, err
}

// endedAfter compares the hosts' clocks, because a run that failed early has no fence. last may be nil.
func endedAfter(failed, last *Run) bool {
	if last == nil {
		return true
	}
	return failed.EndedAt.After(last.StartedAt) && failed.EndedAt.After(last.EndedAt)
}

func (l Log) lastWithLock(ctx context.Context, running int64) (*Run, error) {
	started, err := l.Started(ctx)
	if err != nil {
		return nil, err
	}
	ended, err := l.get(ctx, l.key("ended"))
	if err != nil || started == nil {
		return ended, err
	}
	isOver := running == 0 || started.Fence < running
	lacksEnd := ended == nil || ended.Fence < started.Fence
	if isOver && lacksEnd {
		started.KillAfterMS = 0
		return started, nil
	}
	return ended, nil
}

// RecordSuccess keeps for ttl that run has done the work of run.Once.
func (l Log) RecordSuccess(ctx context.Context, run Run, ttl time.Duration) error {
	return l.put(ctx, l.onceKey(run.Once), run, ttl)
}

// Succeeded reports whether a run has done the work of key.
func (l Log) Succeeded(ctx context.Context, key string) (bool, error) {
	run, err := l.get(ctx, l.onceKey(key))
	return run != nil, err
}

// RequestStop asks the run with fence to end its job, and release its lock.
func (l Log) RequestStop(ctx context.Context, fence int64) error {
	return l.put(ctx, l.key("stop"), Run{Fence: fence}, time.Minute)
}

// StopRequested reports whether the run with fence was asked to stop.
func (l Log) StopRequested(ctx context.Context, fence int64) (bool, error) {
	run, err := l.get(ctx, l.key("stop"))
	return run != nil && run.Fence == fence, err
}

const (
	timeout = 3 * time.Second
	// lateReplies is how long the rest of a quorum may take after its majority. A record on all
	// servers survives the restart of one.
	lateReplies = 100 * time.Millisecond
)

// askMajority returns the replies of at least a majority of servers. A missing key is "".
func askMajority(ctx context.Context, servers []redis.UniversalClient, ask func(context.Context, redis.UniversalClient) (string, error)) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	type reply struct {
		value string
		err   error
	}
	replies := make(chan reply, len(servers))
	for _, server := range servers {
		go func() {
			value, err := ask(ctx, server)
			replies <- reply{value, err}
		}()
	}
	var values []string
	var failure error
	majority := len(servers)/2 + 1
	for pending := len(servers); pending > 0; pending-- {
		select {
		case <-ctx.Done():
			failure, pending = fmt.Errorf("no reply from Redis: %w", ctx.Err()), 0
		case r := <-replies:
			if r.err != nil && !errors.Is(r.err, redis.Nil) {
				failure = r.err
				continue
			}
			values = append(values, r.value)
			if len(values) == majority {
				time.AfterFunc(lateReplies, cancel)
			}
		}
	}
	if len(values) < majority {
		return nil, failure
	}
	return values, nil
}
