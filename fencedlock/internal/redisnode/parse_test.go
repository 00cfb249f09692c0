package redisnode

import (
	"errors"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

func TestBackendsDecodeTheSameGrant(t *testing.T) {
	t.Parallel()
	current := backend.LockInfo{FenceID: 7, TTL: 1500 * time.Millisecond, Label: "a b"}
	for text, want := range map[string]backend.AcquireReply{
		"granted 42":          {Status: backend.Granted, Grant: backend.Grant{FenceID: 42}},
		"granted 2147483648":  {Status: backend.Granted, Grant: backend.Grant{FenceID: 1 << 31}},
		"granted 42 7":        {Status: backend.Granted, Grant: backend.Grant{FenceID: 42, Reserved: 7}},
		"held 7 1500 a b":     {Status: backend.Held, Current: current},
		"held 7 -1 ":          {Status: backend.Held, Current: backend.LockInfo{FenceID: 7, TTL: -time.Millisecond}},
		"queued 7 1500 3 a b": {Status: backend.Queued, Current: current, Position: 3},
	} {
		if got, err := parseAcquire(backend.AcquireRequest{Entry: new(backend.QueueEntry)}, text); err != nil || got != want {
			t.Errorf("%q: got %+v, %v; want %+v and no error", text, got, err, want)
		}
	}
}

func isConfig(err error) bool {
	_, ok := errors.AsType[*backend.ConfigError](err)
	return ok
}

func FuzzDecode(f *testing.F) {
	for _, s := range []string{
		"", " ", "granted", "granted ", "granted 0", "granted -1", "granted 01", "granted 9223372036854775808", "granted 1 ",
		"held", "held 1", "held 1 2", "held 0 5 x", "held 1 -2 x", "held 1 999999999999999999 x", "held 1 1e3 x",
		"granted 1 -1", "granted 1 7 ", "granted 1 99999", "queued", "queued 1 2 3", "queued 1 2 -3 x", "queued 1 2 3 x", "queued 1 2 x 3",
		"broken", "broken glass", "broken lock", "renewed", "renewed ", "released", "absent", "taken", "ABSENT", "OK",
		"behind", "behind 7", "behind -7", "forced", "free", "free 0 0", "free -1 0", "free 3 1700000000000000", "held 1 2 3 4 a label", "held 1 2 3 4", "held 0 2 3 4 x", "held 1 -2 3 4 x",
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		accepted := func(err error) bool {
			if _, isReply := errors.AsType[*backend.ReplyError](err); err != nil && !isReply && !isConfig(err) {
				t.Fatalf("%q: %v", text, err)
			}
			return err == nil
		}
		check := func(r backend.AcquireReply, err error) {
			if accepted(err) && (r.Status == "" || r.Current.FenceID < 0 || r.Counter < 0 || r.Status == backend.Granted && r.Grant.FenceID <= 0) {
				t.Fatalf("%q became %+v", text, r)
			}
		}
		check(parseAcquire(backend.AcquireRequest{}, text))
		check(parseAcquire(backend.AcquireRequest{Entry: new(backend.QueueEntry)}, text))
		check(parseForce(backend.ForceRequest{}, text))
		_, err := parseLegacy(text)
		accepted(err)
		check(parsePropose(backend.ProposeRequest{FenceID: 1}, text))
		for _, success := range []backend.Status{backend.Renewed, backend.Released, backend.Forced} {
			if status, err := parseStatus(text, success); accepted(err) && (status == "" || string(status) != text) {
				t.Fatalf("%q passes for %q", text, status)
			}
		}
		if s, err := parseSnapshot(backend.Keys{}, text); accepted(err) && s.Held && (s.FenceID <= 0 || s.TTL < -time.Millisecond || s.Queued < 0) {
			t.Fatalf("%q became %+v", text, s)
		}
	})
}

// A quorum detects restarts from the run ID and uptime in INFO. Malformed INFO text must give an
// error, never an empty ID or a negative uptime.
func FuzzIdentity(f *testing.F) {
	for _, s := range []string{
		"", "run_id:a", "uptime_in_seconds:1", "run_id:a\r\nuptime_in_seconds:5\r\n", "run_id:a\r\nuptime_in_seconds:-9223372036854775808\r\n",
		"run_id:\r\nuptime_in_seconds:5\r\n", "run_id:a\r\nuptime_in_seconds:9223372036854775807\r\n", "run_id:a\nuptime_in_seconds:1e3",
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, info string) {
		who, err := parseIdentity(info)
		if err != nil && !isConfig(err) || err == nil && (who.RunID == "" || who.Uptime < 0) {
			t.Fatalf("%q became %+v, %v", info, who, err)
		}
	})
}
