// Package userinput reads server addresses and durations as people type them. Its errors never
// contain a password.
package userinput

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"net"
	"net/url"
	"strconv"
	"strings"
	"syscall"
	"time"
)

var errSecretAddress = errors.New("the address is not valid; in a URL, write / ? # and % in the password as %2F %3F %23 and %25")

// Redis completes a URL, a host with optional port, or a socket's path, and passes it to parse.
func Redis[T any](text string, parse func(url string) (T, error)) (T, error) {
	switch text = strings.TrimSpace(text); {
	case strings.HasPrefix(text, "/"):
		text = "unix://" + text
	case text != "" && !strings.Contains(text, "://"):
		text = "redis://" + text
	}
	return parseAddress(text, parse)
}

// Postgres completes a URL, host:port/database or a key=value string, and passes it to parse.
func Postgres[T any](text string, parse func(connString string) (T, error)) (T, error) {
	text = strings.TrimSpace(text)
	if i := strings.IndexAny(text, "=:/?"); text != "" && (i < 0 || text[i] != '=' && !strings.HasPrefix(text[i:], "://")) {
		text = "postgres://" + text
	}
	return parseAddress(text, parse)
}

func parseAddress[T any](text string, parse func(string) (T, error)) (none T, _ error) {
	if text == "" {
		return none, errors.New("the address is empty")
	}
	// An unescaped password can parse as a port and a path, which later errors would show.
	if u, err := url.Parse(text); err == nil && u.Host != "" {
		firstKey, _, _ := strings.Cut(u.RawQuery, "=")
		if strings.Contains(u.EscapedPath()+firstKey+u.Fragment, "@") {
			return none, errSecretAddress
		}
	}
	parsed, err := parse(text)
	if err != nil && (strings.Contains(text, "@") || strings.Contains(strings.ToLower(text), "pass")) {
		if file, ok := errors.AsType[*fs.PathError](err); ok { // a certificate or key
			return none, file
		}
		return none, errSecretAddress
	}
	return parsed, err
}

// ExplainTLS adds a hint to the error of a first Redis command, if only one side may be using TLS.
func ExplainTLS(err error, usedTLS bool) error {
	dropped := errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
	timeout, _ := errors.AsType[net.Error](err)
	switch {
	case usedTLS && (dropped || timeout != nil && timeout.Timeout()):
		return fmt.Errorf("%w; if the server does not use TLS, write redis:// instead of rediss://", err)
	case dropped:
		return fmt.Errorf("%w; if the server requires TLS, write rediss://", err)
	}
	return err
}

// Duration is a flag value like a time.Duration. It also takes days, and explains a missing unit.
type Duration time.Duration

// Set implements flag.Value.
func (d *Duration) Set(text string) error {
	text = strings.TrimSpace(text)
	parsed, err := time.ParseDuration(text)
	if err == nil {
		*d = Duration(parsed)
		return nil
	}
	digits, isDays := strings.CutSuffix(text, "d")
	n, err := strconv.ParseFloat(digits, 64)
	switch length := n * float64(24*time.Hour); {
	case err == nil && !isDays:
		return fmt.Errorf("the unit is missing: write %ss for seconds", text)
	case err == nil && math.Abs(length) < math.MaxInt64:
		*d = Duration(length)
		return nil
	}
	return errors.New("write a duration such as 500ms, 30s, 1h30m or 7d")
}

// String implements flag.Value.
func (d *Duration) String() string {
	if *d == 0 {
		return "0" // which help texts leave out
	}
	return time.Duration(*d).String()
}

// Type implements pflag.Value.
func (*Duration) Type() string { return "duration" }
