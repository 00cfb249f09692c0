package main

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// libpqSettings maps connection settings of JDBC, Prisma and asyncpg to their libpq equivalents.
var libpqSettings = map[string]string{
	"currentSchema":    "search_path",
	"schema":           "search_path",
	"ApplicationName":  "application_name",
	"connectTimeout":   "connect_timeout",
	"loginTimeout":     "connect_timeout",
	"targetServerType": "target_session_attrs",
	"ssl":              "sslmode",
}

// explainSettings adds a remedy to a connection error if the server has rejected a setting in the
// address.
func explainSettings(err error, settings map[string]string) error {
	refusal, ok := errors.AsType[*pgconn.PgError](err)
	if !ok {
		return err
	}
	names := slices.Sorted(maps.Keys(settings))
	switch refusal.Code {
	case "42704", "55P02": // the setting is unknown, or a client cannot change it
		var steps []string
		for _, name := range names {
			if replacement, known := libpqSettings[name]; known {
				steps = append(steps, "write "+replacement+" in place of "+name)
			}
		}
		steps = append(steps, "remove any setting that only JDBC or another client knows")
		return fmt.Errorf("%w; in the address, %s", err, strings.Join(steps, "; "))
	case "08P01": // PgBouncer has this code for every error, so look for a setting's name in the message
		isInMessage := func(name string) bool { return strings.Contains(refusal.Message, name) }
		if i := slices.IndexFunc(names, isInMessage); i >= 0 {
			return fmt.Errorf("%w; behind a pooler, remove %s from the address, and set what you need, such as search_path, with ALTER ROLE", err, names[i])
		}
	}
	return err
}
