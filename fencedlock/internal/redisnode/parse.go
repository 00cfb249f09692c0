package redisnode

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/shorten"
)

// This file parses the replies of the Lua scripts. Each reply is a string such as "granted 42", so
// that a stray integer or nil reply cannot be mistaken for a result.

const (
	maxReplyTTL = 876_000 * time.Hour // a century, which fits a Duration
	maxUptime   = 365 * 24 * time.Hour
)

func parseRenewed[Request any](_ Request, text string) (backend.Status, error) {
	return parseStatus(text, backend.Renewed)
}

func parseReleased[Request any](_ Request, text string) (backend.Status, error) {
	return parseStatus(text, backend.Released)
}

func parseWasForced(_ backend.LockRef, text string) (backend.Status, error) {
	return parseStatus(text, backend.Forced)
}

func parseStatus(text string, success backend.Status) (backend.Status, error) {
	if s := backend.Status(text); s == success || s == backend.Absent || s == backend.Taken {
		return s, nil
	}
	return "", unexpectedReply(text)
}

func parseAcquire(req backend.AcquireRequest, text string) (backend.AcquireReply, error) {
	if req.From != nil {
		return parsePass(req.Keys, max(req.Proposal, req.MinFence), text)
	}
	if req.Entry != nil {
		return parseReply(req.Keys, text, backend.Granted, backend.Held, backend.Queued)
	}
	return parseReply(req.Keys, text, backend.Granted, backend.Held)
}

func parseForce(req backend.ForceRequest, text string) (backend.AcquireReply, error) {
	return parseReply(req.Keys, text, backend.Granted, backend.Held, backend.Absent)
}

func parsePropose(req backend.ProposeRequest, text string) (backend.AcquireReply, error) {
	if req.From != nil {
		return parsePass(req.Keys, req.FenceID, text)
	}
	reply, err := parseReply(req.Keys, text, backend.Granted, backend.Held, backend.Queued, backend.Behind)
	wrongGrant := reply.Status == backend.Granted && reply.Grant.FenceID != req.FenceID
	queuedUnasked := reply.Status == backend.Queued && req.Rank == 0
	if wrongGrant || queuedUnasked {
		return backend.AcquireReply{}, unexpectedReply(text)
	}
	return reply, err
}

func parsePass(keys backend.Keys, proposal int64, text string) (backend.AcquireReply, error) {
	reply, err := parseReply(keys, text, backend.Granted, backend.Held, backend.Absent, backend.Behind)
	wrongGrant := reply.Status == backend.Granted && reply.Grant != backend.Grant{FenceID: proposal}
	wrongCounter := reply.Status == backend.Behind && reply.Counter < proposal
	if wrongGrant || wrongCounter {
		return backend.AcquireReply{}, unexpectedReply(text)
	}
	return reply, err
}

func parseReply(keys backend.Keys, text string, allowed ...backend.Status) (backend.AcquireReply, error) {
	word, rest, _ := strings.Cut(text, " ")
	reply := backend.AcquireReply{Status: backend.Status(word)}
	var ok bool
	switch reply.Status {
	case backend.Granted:
		reply.Grant, ok = backend.ParseGrant(rest)
	case backend.Held:
		reply.Current, _, ok = parseLock(rest, 0)
	case backend.Queued:
		var extra []string
		if reply.Current, extra, ok = parseLock(rest, 1); ok {
			reply.Position, ok = parseCount(extra[0])
		}
	case backend.Behind:
		if counter, err := fencedstore.ParseID(rest); err == nil {
			reply.Counter = counter
			ok = true
		}
	default:
		ok = text == word
	}
	if !ok || !slices.Contains(allowed, reply.Status) {
		return backend.AcquireReply{}, parseFailure(keys, text)
	}
	return reply, nil
}

func parseSnapshot(keys backend.Keys, text string) (backend.Snapshot, error) {
	var s backend.Snapshot
	var counts []string // <queued> <counter>
	switch word, rest, _ := strings.Cut(text, " "); word {
	case "free":
		counts = strings.SplitN(rest, " ", 2)
	case "held":
		s.LockInfo, counts, s.Held = parseLock(rest, 2)
	}
	if len(counts) != 2 {
		return backend.Snapshot{}, parseFailure(keys, text)
	}
	var ok bool
	if s.Queued, ok = parseCount(counts[0]); !ok {
		return backend.Snapshot{}, unexpectedReply(text)
	}
	s.Counter, _ = fencedstore.ParseID(counts[1]) // a corrupt counter is left for Acquire to report
	return s, nil
}

// parseLock parses "<fence> <ms left> <extra>... <label>" with n extra fields.
func parseLock(text string, n int) (info backend.LockInfo, extra []string, ok bool) {
	fields := strings.SplitN(text, " ", n+3)
	if len(fields) != n+3 {
		return info, nil, false
	}
	id, idErr := fencedstore.ParseID(fields[0])
	ms, ttlErr := strconv.ParseInt(fields[1], 10, 64)
	if idErr != nil || ttlErr != nil || ms < -1 || ms > maxReplyTTL.Milliseconds() {
		return info, nil, false
	}
	label := strings.TrimRight(fields[n+2], " ") // a trailing space means "released, but locked until it expires"
	info = backend.LockInfo{FenceID: id, TTL: time.Duration(ms) * time.Millisecond, Label: label, Kept: label != fields[n+2]}
	return info, fields[2 : n+2], true
}

func parseCount(text string) (int, bool) {
	n, err := strconv.Atoi(text)
	return n, err == nil && n >= 0
}

func parseFailure(keys backend.Keys, text string) error {
	switch text {
	case "broken lock":
		return &backend.ConfigError{Need: "the key " + strconv.Quote(shorten.Text(keys.Lock)) + " must hold a lock, it holds something else"}
	case "broken counter":
		return backend.BadCounter(keys)
	case "broken fence":
		return backend.ErrFenceOverflow
	}
	return unexpectedReply(text)
}

func unexpectedReply(text string) error {
	return &backend.ReplyError{Reply: strconv.Quote(text[:min(len(text), 60)])}
}

func parseIdentity(info string) (backend.Identity, error) {
	id := InfoField(info, "run_id")
	seconds, err := strconv.ParseInt(InfoField(info, "uptime_in_seconds"), 10, 64)
	if id == "" || err != nil {
		return backend.Identity{}, &backend.ConfigError{Need: "the nodes of a quorum must tell run_id and uptime_in_seconds in INFO, one does not"}
	}
	seconds = max(0, min(seconds, int64(maxUptime/time.Second)))
	return backend.Identity{RunID: id, Uptime: time.Duration(seconds) * time.Second}, nil
}

// InfoField returns one value of an INFO reply, or "".
func InfoField(info, name string) string {
	for line := range strings.Lines(info) {
		if value, ok := strings.CutPrefix(line, name+":"); ok {
			return strings.TrimSpace(value)
		}
	}
	return ""
}
