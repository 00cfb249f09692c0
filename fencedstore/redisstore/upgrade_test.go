package redisstore

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

// These tests simulate a rolling update: old Lua scripts from testdata share a resource with the
// current code. Never edit those scripts (see docs/internals/formats.md).

// frozen calls the scripts of an older version of fenced. It hard-codes their keys and arguments,
// so that changes to the current code cannot affect them.
type frozen struct {
	testenv.Release
	server *testenv.Redis
}

func frozenMark(f fencedstore.Fence) string {
	hash := sha256.Sum256([]byte(f.Holder))
	return fmt.Sprintf("%019d:%x", f.ID, hash[:16])
}

const frozenFloorKey = "fencedstore:{3560}floor"

// claim runs the older version's claim script, which normally returns the newest fence.
func (r frozen) claim(t *testing.T, f fencedstore.Fence) any {
	t.Helper()
	if r.Number < 3 {
		return r.server.Do(t, "EVAL", r.Text(t, "claim"), "1", "fencedstore:{r}:r", frozenMark(f), "")
	}
	// If Forget has removed f, this script returns a list with the highest removed ID.
	return r.server.Do(t, "EVAL", r.Text(t, "claim"), "2", "fencedstore:{r}:r", frozenFloorKey, frozenMark(f), "")
}

func (r frozen) wantClaim(t *testing.T, f, newest fencedstore.Fence) {
	t.Helper()
	if got := r.claim(t, f); got != frozenMark(newest) {
		t.Fatalf("claim of fence %d: got the mark %v, want %s", f.ID, got, frozenMark(newest))
	}
}

// wantIncr increments "n" with the older version's script, and checks the reply. want is the list
// of results or, for a refused write, the stored fence.
func (r frozen) wantIncr(t *testing.T, f fencedstore.Fence, seq int, want string) {
	t.Helper()
	var reply any
	if r.Number < 3 {
		reply = r.server.Do(t, "EVAL", r.Text(t, "exec"), "2", "fencedstore:{r}:r", "n", frozenMark(f), "LANE", strconv.Itoa(seq), "2", "incr", "n", "")
	} else {
		reply = r.server.Do(t, "EVAL", r.Text(t, "exec"), "3", "fencedstore:{r}:r", "n", "fencedstore:{r}replies:LANE",
			"LANE", strconv.Itoa(seq), "60000", "1", "1", "1", "1", frozenMark(f), "2", "incr", "n", "")
	}
	switch answer := reply.(type) {
	case []any:
		if r.Number == 3 && len(answer) > 0 { // release 3 prefixes the results with a status
			reply = answer[len(answer)-1]
		}
	case string:
		if r.Number >= 4 { // later releases prefix the mark with the refused fence's index
			want = "0:" + want
		}
	}
	if got := fmt.Sprint(reply); got != want {
		t.Fatalf("call %d with fence %d: got %s, want %s", seq, f.ID, got, want)
	}
}

func TestReleasesShareAMark(t *testing.T) {
	t.Parallel()
	for _, r := range testenv.Releases(t, "testdata") {
		t.Run(r.String(), func(t *testing.T) {
			t.Parallel()
			server, ctx := testenv.NewRedis(t), t.Context()
			s, old := claimed(t, server), frozen{r, server}
			old.wantIncr(t, fence(1), 1, "[1]")
			wantErr(t, s.Claim(ctx, fence(1)), nil)
			wantErr(t, incr(ctx, s, fence(1), "n"), nil)
			old.wantIncr(t, fence(1), 1, "[1]") // a retry still gets its saved reply

			old.wantClaim(t, fence(2), fence(2))
			wantErr(t, s.Claim(ctx, fence(1)), fencedstore.ErrStale)
			wantErr(t, incr(ctx, s, fence(1), "n"), fencedstore.ErrStale)
			wantErr(t, incr(ctx, s, fence(2), "n"), nil)

			wantErr(t, s.Claim(ctx, fence(3)), nil)
			old.wantClaim(t, fence(2), fence(3))
			old.wantIncr(t, fence(2), 2, frozenMark(fence(3)))
			wantValue(t, s, "n", "3")
		})
	}
}

func TestReleasesAfterForget(t *testing.T) {
	t.Parallel()
	for _, r := range testenv.Releases(t, "testdata") {
		if r.Has("forget") {
			shareFloor(t, r)
			continue
		}
		server, ctx := testenv.NewRedis(t), t.Context()
		s, old := open(t, redis.NewClient(&redis.Options{Addr: server.Addr()}), ""), frozen{r, server}
		forgotten, next := fence(hoursAgo(3)), fence(hoursAgo(0))
		old.wantClaim(t, forgotten, forgotten)
		old.wantIncr(t, forgotten, 1, "[1]")
		wantForgotten(t, s, nil, 1) // the old release stores no claim time, so the ID gives the age
		old.wantIncr(t, forgotten, 2, "")
		wantErr(t, s.Claim(ctx, forgotten), fencedstore.ErrStale)

		// The documented limitation: version 0.2.0 accepts the forgotten fence again.
		old.wantClaim(t, forgotten, forgotten)
		old.wantIncr(t, forgotten, 3, "[2]")

		wantErr(t, s.Claim(ctx, next), nil)
		old.wantIncr(t, forgotten, 4, frozenMark(next))
		backdate(t, s)
		newest := fence(next.ID + 1)
		old.wantClaim(t, newest, newest) // must not inherit the previous claim's backdated time
		wantForgotten(t, s, nil, 0)
	}
}

// shareFloor checks that the current code refuses a fence that the older version has forgotten, and
// vice versa.
func shareFloor(t *testing.T, r testenv.Release) {
	t.Helper()
	server, ctx := testenv.NewRedis(t), t.Context()
	s, old := open(t, redis.NewClient(&redis.Options{Addr: server.Addr()}), ""), frozen{r, server}
	first, next := fence(hoursAgo(3)), fence(hoursAgo(2))
	old.wantClaim(t, first, first)
	backdate(t, s)
	wantForgotten(t, s, nil, 1)
	if got, want := fmt.Sprint(old.claim(t, first)), fmt.Sprintf("[%019d]", first.ID); got != want {
		t.Errorf("claim of a forgotten fence: got %s, want the floor %s", got, want)
	}

	wantErr(t, s.Claim(ctx, next), nil)
	if got := server.Do(t, "EVAL", r.Text(t, "forget"), "2", frozenFloorKey, "fencedstore:{r}:r", frozenMark(next), ""); got != int64(1) {
		t.Errorf("the release forgot %v marks, want 1", got)
	}
	wantErr(t, s.Claim(ctx, next), fencedstore.ErrStale)
}

func TestRightsOfRelease020Suffice(t *testing.T) {
	t.Parallel()
	server, ctx := testenv.NewRedis(t), t.Context()
	server.Do(t, strings.Fields("ACL SETUSER app on >secret ~fencedstore:* ~jobs +eval +evalsha +get +hget +hmget +hset +hkeys +hdel +lpop")...)
	job := strings.Repeat("j", 1000)
	server.Do(t, "RPUSH", "jobs", job, job, job)
	s := open(t, redis.NewClient(&redis.Options{Addr: server.Addr(), Username: "app", Password: "secret", Dialer: loseEveryOtherReply()}), "")
	f := fence(1)
	wantErr(t, s.Claim(ctx, f), nil)
	for range 2 {
		var got *redis.StringCmd
		err := s.Pipelined(ctx, f, func(p redis.Pipeliner) error { got = p.LPop(ctx, "jobs"); return nil })
		if err = errors.Join(err, got.Err()); err != nil || got.Val() != job {
			t.Fatalf("got %.20q, %v; want %.20q and no error", got.Val(), err, job)
		}
	}
	if got := server.Do(t, "LLEN", "jobs"); got != int64(1) {
		t.Errorf("%v jobs are left, want 1", got)
	}
}
