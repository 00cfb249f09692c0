package admin

import (
	"context"
	"fmt"

	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
	"github.com/fenced-go/fenced/internal/remedy"
)

// finding has the fields of postgres.Finding, which documents them.
type finding = struct{ Name, Text, Advice string }

// CheckDurability returns the settings with which the server can lose a committed claim.
func CheckDurability[F ~finding](ctx context.Context, db Client) ([]F, error) {
	const call pgerr.Call = "check durability"
	if err := pgerr.Package.CheckContext(ctx); err != nil {
		return nil, call.Wrap(ctx, err)
	}
	var noFsync, async bool
	err := queryRow(ctx, db, pgsql.Statement{SQL: pgsql.Durability}, &noFsync, &async)
	if pgerr.HasCode(err, pgerr.CodePrivilege) { // `fenced grants` does not cover system views, so name the GRANT
		err = fmt.Errorf("%w: %w; GRANT SELECT ON pg_stat_replication to the role", pgerr.ErrRights, err)
	}
	if err != nil {
		return nil, call.Wrap(ctx, err)
	}
	var findings []F
	if noFsync {
		findings = append(findings, F{Name: "persistence", Text: "fsync is off, so a power loss can lose claims", Advice: "set fsync = on"})
	}
	if async {
		findings = append(findings, F{
			Name: "replicas", Text: "replication is asynchronous, so a failover can lose claims",
			Advice: "run fenced raise after each failover, before the services reconnect; or " + remedy.NameStandbys,
		})
	}
	return findings, nil
}
