package userinput

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// TLSMode is the ssl-mode of the mysql client. A higher one is stricter, and zero is unset.
type TLSMode int

// The TLS modes, from weakest to strictest. TLSPreferred and TLSRequired do not verify the server's
// certificate.
const (
	TLSDisabled TLSMode = iota + 1
	TLSPreferred
	TLSRequired
	TLSVerifyCA
	TLSVerifyIdentity
)

// MySQLTLS holds the TLS settings of an address. CA, Cert and Key are paths of PEM files, or empty.
type MySQLTLS struct {
	Mode          TLSMode
	CA, Cert, Key string
}

// tlsModes maps the name and value of each client's TLS setting to a mode. Names and values are in
// lower case, after [stripPunctuation].
var tlsModes = map[string]map[string]TLSMode{
	"tls": {"false": TLSDisabled, "0": TLSDisabled, "preferred": TLSPreferred, "skipverify": TLSRequired, "true": TLSVerifyIdentity, "1": TLSVerifyIdentity},
	"sslmode": {
		"disabled": TLSDisabled, "disable": TLSDisabled, "preferred": TLSPreferred, "prefer": TLSPreferred,
		"required": TLSRequired, "require": TLSRequired, "trust": TLSRequired,
		"verifyca": TLSVerifyCA, "verifyidentity": TLSVerifyIdentity, "verifyfull": TLSVerifyIdentity,
	},
	"sslaccept": {"acceptinvalidcerts": TLSRequired, "strict": TLSVerifyIdentity}, // Prisma
	"ssl": { // Node.js
		"false": TLSDisabled, "0": TLSDisabled, "true": TLSVerifyIdentity, "1": TLSVerifyIdentity,
		"{rejectunauthorized:false}": TLSRequired, "{rejectunauthorized:true}": TLSVerifyIdentity,
	},
	"usessl":                  {"false": TLSDisabled, "true": TLSRequired}, // JDBC
	"requiressl":              {"false": 0, "true": TLSRequired},
	"verifyservercertificate": {"false": 0, "true": TLSVerifyCA},
	"sslverifycert":           {"false": 0, "true": TLSVerifyCA}, // Python
	"sslverifyidentity":       {"false": 0, "true": TLSVerifyIdentity},
}

// foreignSettings lists settings that only other MySQL clients understand. We drop them, because
// the Go driver would send them to the server as session variables.
var foreignSettings = []string{
	"reconnect", "pool", "encoding", "connectionlimit", "pooltimeout", "connecttimeout", "sockettimeout",
	"statementcachesize", "schema", "xmigrationstable",
}

// driverSettings lists the Go driver's camelCase settings. Any other camelCase setting is ignored:
// it cannot be a server variable, so it must be meant for JDBC or Node.js.
var driverSettings = []string{
	"allowAllFiles", "allowCleartextPasswords", "allowFallbackToPlaintext", "allowNativePasswords", "allowOldPasswords",
	"checkConnLiveness", "clientFoundRows", "columnsWithAlias", "connectionAttributes", "interpolateParams", "maxAllowedPacket",
	"multiStatements", "parseTime", "readTimeout", "rejectReadOnly", "serverPubKey", "timeTruncate", "tinyInt1IsBool", "writeTimeout",
}

var (
	stripPunctuation = strings.NewReplacer("-", "", "_", "", `"`, "", "'", "", " ", "").Replace
	settingName      = regexp.MustCompile(`^[\w.-]+$`)
	camelCase        = regexp.MustCompile(`^[a-z][a-z0-9]*[A-Z]\w*$`)
)

func (a *MySQLAddress) readQuery(query string) error {
	for pair := range strings.FieldsFuncSeq(strings.TrimPrefix(query, "?"), func(r rune) bool { return r == '&' }) {
		key, value, found := strings.Cut(pair, "=")
		if !found || !settingName.MatchString(key) {
			return errors.New("a setting is not name=value: write & in a value as %26")
		}
		value, err := url.QueryUnescape(value)
		if err != nil {
			return errEscape
		}
		if err := a.set(key, value); err != nil {
			return err
		}
	}
	return a.TLS.complete(a.Params)
}

// set applies one setting from the address's query. Its errors never quote the value, which may be
// a password.
func (a *MySQLAddress) set(key, value string) error {
	name := stripPunctuation(strings.ToLower(key))
	if name != "password" && misplacedSecret.MatchString(value) {
		return errors.New("a password or URL is part of another setting")
	}
	if mode, ok := tlsModes[name][stripPunctuation(strings.ToLower(value))]; ok {
		a.TLS.Mode = max(a.TLS.Mode, mode)
		return nil
	}
	switch name {
	case "user", "username":
		a.User = value
	case "password":
		a.Password = value
	case "socket", "unixsocket", "socketpath":
		a.Net = "unix"
		a.Addr = strings.Trim(value, "()")
	case "sslca", "sslrootcert":
		a.TLS.CA = value
	case "sslcert":
		a.TLS.Cert = value
	case "sslkey":
		a.TLS.Key = value
	case "tls": // the value names a custom configuration, as from the driver's RegisterTLSConfig
		a.Params.Set(name, value)
	case "timeout":
		// The driver requires a unit, but URLs written for Rails give bare milliseconds. A number
		// below 100 could also mean seconds, so let the driver reject it rather than guess.
		if len(value) > 2 && strings.Trim(value, "0123456789") == "" {
			value += "ms"
		}
		a.Params.Set(name, value)
	case "strict": // the driver's ParseDSN would panic on this setting
		return errors.New("the driver no longer has the setting strict: use sql_mode")
	default:
		switch {
		case strings.Contains(name, "ssl") || tlsModes[name] != nil:
			return fmt.Errorf("the setting %s is not understood: %s", key, tlsAdvice)
		case strings.HasSuffix(name, "password") || name == "pwd" || name == "passwd":
			return fmt.Errorf("the setting %s is not understood: write user:password@ before the host", key)
		case camelCase.MatchString(key) && !slices.Contains(driverSettings, key):
		case key == "time_zone", name != "timezone" && !slices.Contains(foreignSettings, name):
			a.Params.Set(key, value)
		}
	}
	return nil
}

const tlsAdvice = "write ssl-mode=DISABLED, PREFERRED, REQUIRED, VERIFY_CA or VERIFY_IDENTITY, and name PEM files with ssl-ca, ssl-cert and ssl-key"

// complete validates the TLS settings, and infers an unset mode from the certificate files. It
// removes tls=NAME from params.
func (t *MySQLTLS) complete(params url.Values) error {
	if t.Key == "" && t.CA == "" { // Prisma uses sslcert, without a key, to name the CA's file
		t.CA = t.Cert
		t.Cert = ""
	}
	if (t.Cert == "") != (t.Key == "") {
		return errors.New("ssl-cert and ssl-key need each other")
	}
	// tls=NAME selects a configuration that the user's application registers with the driver. This
	// process does not have that configuration, so the other TLS settings must replace it.
	if params.Has("tls") {
		if t.CA == "" && t.Mode < TLSRequired {
			return errors.New("tls names a configuration that only your program has: " + tlsAdvice)
		}
		params.Del("tls")
		t.Mode = cmp.Or(t.Mode, TLSVerifyIdentity)
	}
	switch {
	case t.CA != "":
		t.Mode = cmp.Or(t.Mode, TLSVerifyCA)
	case t.Cert != "":
		t.Mode = cmp.Or(t.Mode, TLSRequired)
	}
	return nil
}
