package postgres

import (
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
)

var (
	EncodeResource = pgsql.EncodeResource
	Refused        = pgerr.AsFenceError
	Outcome        = pgerr.WrapOutcome
)

func Sent() map[string]string { return nil }
