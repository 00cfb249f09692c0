package main

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/fenced-go/fenced/internal/userinput"
)

// libpqVariable has the variable of each keyword that both libpq and pgx know.
var libpqVariable = map[string]string{
	"host": "PGHOST", "port": "PGPORT", "dbname": "PGDATABASE", "user": "PGUSER", "password": "PGPASSWORD",
	"passfile": "PGPASSFILE", "service": "PGSERVICE", "servicefile": "PGSERVICEFILE", "options": "PGOPTIONS",
	"application_name": "PGAPPNAME", "client_encoding": "PGCLIENTENCODING", "connect_timeout": "PGCONNECT_TIMEOUT",
	"sslmode": "PGSSLMODE", "sslcert": "PGSSLCERT", "sslkey": "PGSSLKEY", "sslrootcert": "PGSSLROOTCERT",
	"sslcertmode": "PGSSLCERTMODE", "sslsni": "PGSSLSNI", "sslnegotiation": "PGSSLNEGOTIATION",
	"channel_binding": "PGCHANNELBINDING", "require_auth": "PGREQUIREAUTH", "krbsrvname": "PGKRBSRVNAME",
	"target_session_attrs": "PGTARGETSESSIONATTRS",
	"min_protocol_version": "PGMINPROTOCOLVERSION", "max_protocol_version": "PGMAXPROTOCOLVERSION",
}

// pgxKeywords tune pgx, and mean nothing to libpq or the server. So do those that begin with pool_.
var pgxKeywords = []string{"default_query_exec_mode", "statement_cache_capacity", "description_cache_capacity"}

var optionEscaper = strings.NewReplacer(`\`, `\\`, " ", `\ `, "\t", "\\\t", "\n", "\\\n")

// libpqVariables returns the variables that lead a libpq client to the database of address.
func libpqVariables(address string) (map[string]string, error) {
	settings, err := userinput.PostgresSettings(address)
	if err != nil {
		return nil, fmt.Errorf("--postgres: %w", err)
	}
	_, hasService := settings["service"]
	if hasService && len(settings) > 1 || !hasService && os.Getenv("PGSERVICE") != "" {
		return nil, errors.New("--pg-env: libpq prefers a service to its variables; give --postgres as service=NAME alone, or use no service and unset PGSERVICE")
	}
	variables := map[string]string{"PGHOSTADDR": ""} // it would override PGHOST, and pgx ignores it
	var options []string
	for _, key := range slices.Sorted(maps.Keys(settings)) {
		switch name, value := libpqVariable[key], settings[key]; {
		case name != "":
			variables[name] = value
		case key == "ssl" && value == "true": // JDBC's spelling; sslmode sorts after it, and wins
			variables["PGSSLMODE"] = "require"
		case key == "sslpassword" || key == "krbspn":
			return nil, fmt.Errorf("--pg-env: libpq has no variable for %s", key)
		case !strings.HasPrefix(key, "pool_") && !slices.Contains(pgxKeywords, key): // such as search_path
			options = append(options, "-c "+optionEscaper.Replace(key+"="+value))
		}
	}
	if len(options) > 0 || variables["PGOPTIONS"] != "" {
		variables["PGOPTIONS"] = strings.Join(append([]string{os.Getenv("PGOPTIONS"), variables["PGOPTIONS"]}, options...), " ")
	}
	return variables, nil
}
