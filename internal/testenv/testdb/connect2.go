package testdb

import (
	"net/url"
	"slices"
	"strings"
)

// clientParams are the parameters of the tests' URLs that pgx reads itself.
var clientParams = []string{
	"application_name", "connect_timeout", "default_query_exec_mode", "sslmode", "target_session_attrs",
	"pool_max_conns", "pool_min_conns", "pool_min_idle_conns",
}

// Connect2URL returns dbURL with its server settings, such as statement_timeout, moved into the
// query parameter "options". pgx.Connect2 and the constructors built on it accept server settings
// only in that parameter.
func Connect2URL(dbURL string) string {
	base, query, _ := strings.Cut(dbURL, "?")
	var params, options []string
	for param := range strings.SplitSeq(query, "&") {
		name, value, _ := strings.Cut(param, "=")
		if name == "" || slices.Contains(clientParams, name) {
			params = append(params, param)
			continue
		}
		value = strings.ReplaceAll(value, "%20", url.PathEscape(`\ `))
		options = append(options, "-c"+name+"%3D"+value)
	}
	if len(options) > 0 {
		params = append(params, "options="+strings.Join(options, "%20"))
	}
	return base + "?" + strings.Join(params, "&")
}
