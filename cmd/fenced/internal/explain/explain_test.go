package explain

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/lockerr"
)

// reply is an error that Redis has sent.
type reply string

func (r reply) Error() string { return string(r) }
func (reply) RedisError()     {}

func quorumOf(errs ...error) error {
	quorum := &fencedlock.QuorumError{Need: 2, Of: 3}
	for _, err := range errs {
		quorum.Nodes = append(quorum.Nodes, fencedlock.NodeError{Node: "node", Err: err})
	}
	return &fencedlock.UnavailableError{Op: "acquire", Err: quorum}
}

func TestRemedyFollowsTheCause(t *testing.T) {
	t.Parallel()
	const users, unreachable = "does not replicate users", "redis: all sentinels specified in configuration are unreachable: "
	pooling := &pgconn.PgError{Code: "08P01", Message: "transaction blocks not allowed in statement pooling mode"}
	for name, c := range map[string]struct {
		err  error
		want string
	}{
		"rights":            {&postgres.RightsError{Role: "app", Missing: []string{"A", "B"}}, "GRANT A TO app; GRANT B TO app;"},
		"grants":            {&postgres.RightsError{Role: "app", Missing: []string{"USAGE ON SCHEMA fencedstore"}}, "fenced grants app"},
		"schema":            {postgres.ErrSchema, "fenced migrate up"},
		"standby":           {postgres.ErrReadOnly, "connect to the primary"},
		"memory":            {reply("OOM command not allowed"), "raise maxmemory"},
		"in a script":       {reply("ERR Error running script: -OOM command not allowed"), "raise maxmemory"},
		"disk":              {reply("MISCONF Errors writing to the AOF file"), "cannot write to its disk"},
		"password":          {reply("WRONGPASS invalid username-password pair"), users},
		"no password":       {reply("NOAUTH Authentication required."), users},
		"permanent at node": {quorumOf(reply("LOADING"), &fencedlock.ConfigError{Err: reply("NOPERM no permissions")}), users},
		"at a sentinel":     {errors.New(unreachable + "NOAUTH Authentication required."), users},
		"replicas":          {reply("NOREPLICAS Not enough good replicas"), "min-replicas-to-write"},
		"replica":           {reply("READONLY You can't write"), "not to a replica"},
		"restarted node":    {quorumOf(errors.New("no answer"), lockerr.ErrQuarantined), "does not vote for one TTL"},
		"pooler":            {errors.Join(&pgconn.PgError{}, pooling), "pool_mode = transaction"},
		"late claim":        {lockerr.ErrLateClaim, "synchronous_standby_names"},
		"sentinel":          {ErrSentinel, "add ?master_name"},
		"unknown primary":   {errors.New(unreachable + "redis: nil"), "correct master_name"},
		"only the words":    {errors.New("OOM READONLY and votes in " + lockerr.ErrLateClaim.Error()), "fallback"},
	} {
		err := AsUnknownMaster(fmt.Errorf("step: %w", c.err))
		if got := Remedy(err, "fallback"); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
