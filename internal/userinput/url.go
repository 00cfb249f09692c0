package userinput

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// These map each accepted URL scheme to the scheme that go-redis or pgx expects.
var (
	redisSchemes    = map[string]string{"redis": "redis", "rediss": "rediss", "valkey": "redis", "valkeys": "rediss", "unix": "unix"}
	postgresSchemes = map[string]string{"postgres": "postgres", "postgresql": "postgresql"}
)

// mask stands for a password.
const mask = "***"

var (
	errSlashInPassword = errors.New("the URL has an @ after a /: write / in the password as %2F, and @ elsewhere as %40")
	errPort            = errors.New("the port is not a number")

	schemePattern = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9+._-]*$`)
	// authorityEnd finds where the user:password@host part of a URL ends: at a slash, or at the
	// start of the query.
	//
	// A ? can start the query or, as in libpq, be part of a password. We take it for the query only
	// if a known setting follows:
	//   - "host?user=me@corp" has a query and no password.
	//   - "me:a?b@host" has the password "a?b".
	authorityEnd  = regexp.MustCompile(`/|\?(?:[\w.]+=[^&@/]*&)*(?:user|username|password|application_name|client_name|options|dbname|host|ssl\w*)=`)
	ports         = regexp.MustCompile(`^(?:\[[^\]]*\]|[^:,]*)(?::\d*)?(?:,(?:\[[^\]]*\]|[^:,]*)(?::\d*)?)*$|^[0-9a-fA-F]*:[0-9a-fA-F:]*:\d+$`)
	queryPassword = regexp.MustCompile(`(?i)([?&]\w*password=)[^&]*`)
	// escapeOrUnsafe matches an existing %XX escape, or a character that must be escaped in a user
	// name or password.
	escapeOrUnsafe = regexp.MustCompile(`(?s)%[0-9A-Fa-f]{2}|[^\w.~-]`)
)

// serverURL holds the parts of a URL, in escaped form. The user and password are fully escaped, so
// that every client's parser reads them the same way.
type serverURL struct {
	scheme         string
	hasUser        bool
	user, password string
	hosts          string
	path           string // with its slash
	query          string // with its question mark
}

// splitURL reads text as a URL. The password ends at the last @ before the path.
func splitURL(text, defaultScheme string, schemes map[string]string) (u serverURL, err error) {
	if u.scheme, text, err = cutScheme(text, defaultScheme, schemes); err != nil {
		return u, err
	}
	end := len(text)
	if found := authorityEnd.FindStringIndex(text); found != nil {
		end = found[0]
	}
	if at := strings.LastIndexByte(text[:end], '@'); at >= 0 {
		user, password, _ := strings.Cut(text[:at], ":")
		u.hasUser = true
		u.user = escape(user)
		u.password = escape(password)
		text = text[at+1:]
	}
	u.hosts, text = cutAt(text, "/?")
	u.path, u.query = cutAt(text, "?")
	firstKey, _, _ := strings.Cut(u.query, "=")
	hasAuthority := u.hosts != "" || (u.hasUser && u.scheme != "unix")
	switch {
	case hasAuthority && strings.Contains(u.path+firstKey, "@"):
		// In user:12/34@host, a parser would take the password for a port and a path, and print
		// them in errors.
		return u, errSlashInPassword
	case !ports.MatchString(u.hosts):
		return u, errPort
	}
	u.query = strings.ReplaceAll(u.query, "@", "%40")
	return u, nil
}

// cutScheme splits off the URL's scheme, and normalizes it. It accepts the forms of JDBC and
// SQLAlchemy, such as postgresql+psycopg2.
func cutScheme(text, defaultScheme string, schemes map[string]string) (scheme, rest string, _ error) {
	written, rest, found := strings.Cut(text, "://")
	if !found {
		for name := range schemes { // catch a missing slash, which would turn the password into part of the path
			if strings.HasPrefix(strings.ToLower(text), name+":/") {
				return "", "", fmt.Errorf("write %s:// with two slashes", name)
			}
		}
		return defaultScheme, text, nil
	}
	written = strings.TrimPrefix(strings.ToLower(written), "jdbc:")
	name, driver, _ := strings.Cut(written, "+")
	if scheme = schemes[name]; scheme == "" || !schemePattern.MatchString(written) || (driver != "" && defaultScheme == "redis") {
		return "", "", fmt.Errorf("the URL must begin with %s://", defaultScheme)
	}
	return scheme, rest, nil
}

// cutAt splits text before the first of chars.
func cutAt(text, chars string) (before, rest string) {
	if i := strings.IndexAny(text, chars); i >= 0 {
		return text[:i], text[i:]
	}
	return text, ""
}

// escape percent-encodes a user name or password, and leaves existing %XX escapes alone.
func escape(text string) string {
	return escapeOrUnsafe.ReplaceAllStringFunc(text, func(found string) string {
		if len(found) == 3 && found[0] == '%' {
			return found
		}
		var escaped []byte
		for _, b := range []byte(found) {
			escaped = fmt.Appendf(escaped, "%%%02X", b)
		}
		return string(escaped)
	})
}

// String returns the URL with its password.
func (u serverURL) String() string {
	var user string
	if u.password != "" {
		user = u.user + ":" + u.password + "@"
	} else if u.hasUser {
		user = u.user + "@"
	}
	return u.scheme + "://" + user + u.hosts + u.path + u.query
}

func (u serverURL) masked() string {
	if u.password != "" {
		u.password = mask
	}
	// An @ in the query (escaped as %40) may really be the end of a password: in user:1/a?b=c@host,
	// the password could be "1/a?b=c". To be safe, keep only the parameters after the last @.
	if at := strings.LastIndex(u.query, "%40"); at >= 0 {
		_, rest := cutAt(u.query[at:], "&")
		u.query = strings.Replace(rest, "&", "?", 1)
	}
	u.query = queryPassword.ReplaceAllString(u.query, "${1}"+mask)
	return u.String()
}
