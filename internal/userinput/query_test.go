package userinput_test

import (
	"net/url"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/internal/userinput"
)

// wantError checks that err has the text want, and not the password sesame.
func wantError(t *testing.T, text string, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "sesame") {
		t.Errorf("%q: got %v, want %q and no password", text, err, want)
	}
}

func TestRedisDropsNoSetting(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"u:sesame@h?tls=true":                           "unexpected option: tls",
		"u:sesame@h?db=1;tls=true":                      "value of db contains another setting",
		"u:sesame@h?client_name=a?tls=true":             "value of client_name contains another setting",
		"u:sesame@h?db=1;":                              "%3B",
		"h?master_name=m&password=sesame;":              "%3B",
		"h?master_name=m&password=sesame%":              "%25",
		"h?master_name=m&password=a&sesame":             "%26",
		"h?master_name=m&password=a#sesame":             "%23",
		"u:sesame@h/0#?tls=true":                        "%23",
		"#":                                             "%23",
		"u:sesame@h?db=":                                "db has no value",
		"h?db":                                          "db has no value",
		"u:sesame@h?db=1&db=2":                          "two values for db",
		"u:sesame@h/1?db=2":                             "two values for db",
		"rediss://h?skip_verify=false&skip_verify=true": "two values for skip_verify",
	} {
		_, err := userinput.Redis(text, redis.ParseURL)
		wantError(t, text, err, want)
	}
	for _, text := range []string{"a?addr=b:1&addr=c:1", "h/1?db=1&", "/run/redis.sock?db=1", "h?master_name=m&username=&password=", "h?master_name=m&password=a%3B?b=c"} {
		if _, err := userinput.Redis(text, same); err != nil {
			t.Errorf("%q: got %v, want no error", text, err)
		}
	}
}

func TestPostgresDropsNoTLSMode(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"u:sesame@h/db?sslmode=require&sslmode=disable":   "weakens",
		"u:sesame@h/db?sslmode=verify-full&ssl=true":      "weakens",
		"u:sesame@h/db?ssl=true&sslmode=prefer":           "weakens",
		"password=sesame sslmode=require sslmode=disable": "weakens",
		"u:sesame@h/db?sslmode=":                          "sslmode has no value",
		"password=sesame sslmode=''":                      "sslmode has no value",
		"application_name=a;sslmode=require":              "value of application_name contains another setting",
	} {
		_, err := userinput.Postgres(text, pgconn.ParseConfig)
		wantError(t, text, err, want)
	}
	for query, want := range map[string]string{
		"ssl=true": "require", "ssl=true&sslmode=verify-full": "verify-full", "sslmode=disable&ssl=true": "require", "sslmode=disable&sslmode=require": "require",
	} {
		settings, err := userinput.PostgresSettings("postgres:///?" + query)
		if err != nil || len(settings) != 1 || settings["sslmode"] != want {
			t.Errorf("%q: got %v, %v, want only sslmode=%s", query, settings, err, want)
		}
	}
}

// The parser of go-redis must see each setting of an address that Redis accepts.
func FuzzRedisSettings(f *testing.F) {
	for _, seed := range []string{"db=1&addr=a&addr=b", "a=b;c=d", "password=%", "a=b#&c=d", "&&a=%3B"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, query string) {
		u, err := userinput.Redis("redis://h/?"+query+"&last=1", url.Parse)
		if err != nil {
			return
		}
		if values, err := url.ParseQuery(u.RawQuery); err != nil || values.Get("last") != "1" {
			t.Errorf("%q: got %v, %v, want every setting", query, values, err)
		}
	})
}
