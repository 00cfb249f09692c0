package rehearsal

import (
	"errors"
	"strings"

	"github.com/fenced-go/fenced/fencedstore/postgres"
)

const (
	runCheck = "run fenced check"
	// noSuchPrimary is go-redis's text for a sentinel's empty answer.
	noSuchPrimary = "redis: nil"
)

var (
	errSentinel      = errors.New("the Redis address is a sentinel's, and names no primary")
	errUnknownMaster = errors.New("the sentinels know no primary of that name")
)

// remedies are found by text, because poolers, sentinels and quorums give these causes no type.
var remedies = []struct{ cause, remedy string }{
	{"OOM ", "free memory in Redis, or raise maxmemory"},
	{"WRONGPASS", usersRemedy},
	{"NOAUTH", usersRemedy},
	{"NOPERM", usersRemedy},
	{"NOREPLICAS", "give the primary as many replicas as min-replicas-to-write demands, also after a failover"},
	{"READONLY", "connect to the primary of Redis, not to a replica"},
	{"and votes in", "a node that restarts empty does not vote for one TTL: wait that long before the next restart, or let all nodes sync every write and pass --quorum-persist"},
	{"statement pooling mode", "set pool_mode = transaction in the pooler"},
	{"has not claimed within", "check that Postgres answers, and that the standbys of synchronous_standby_names are up: a commit waits for them"},
	{errSentinel.Error(), "add ?master_name=NAME to the address; SENTINEL MASTERS lists the names"},
	{errUnknownMaster.Error(), "correct master_name in the address; SENTINEL MASTERS lists the names"},
}

const usersRemedy = "check the Redis user's password and rights on every server: Redis does not replicate users"

// remedyFor returns fallback if the cause of err is not known.
func remedyFor(err error, fallback string) string {
	rights, isRights := errors.AsType[*postgres.RightsError](err)
	switch {
	case err == nil:
		return fallback
	case isRights:
		to := " TO " + rights.Role + ";"
		return "as an administrator, run GRANT " + strings.Join(rights.Missing, to+" GRANT ") + to
	case errors.Is(err, postgres.ErrSchema):
		return "run fenced migrate up as the schema's owner"
	case errors.Is(err, postgres.ErrReadOnly):
		return "connect to the primary"
	}
	for _, r := range remedies {
		if strings.Contains(err.Error(), r.cause) {
			return r.remedy
		}
	}
	return fallback
}

// explainSentinels corrects go-redis, which calls sentinels unreachable that do not know a name.
func explainSentinels(err error) error {
	if text := err.Error(); strings.Contains(text, "all sentinels") && strings.Contains(text, noSuchPrimary) {
		return errUnknownMaster
	}
	return err
}
