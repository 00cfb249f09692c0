package userinput_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/internal/userinput"
)

func same(s string) (string, error) { return s, nil }

func TestAddressesAreCompleted(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"127.0.0.1:6379": "redis://127.0.0.1:6379", " localhost\r\n": "redis://localhost", "[::1]:1/2": "redis://[::1]:1/2",
		"/run/redis.sock": "unix:///run/redis.sock", "rediss://u:p@ss@h": "rediss://u:p@ss@h", " ": "", "redis://u:12#34@h": "",
	} {
		if got, err := userinput.Redis(text, same); got != want {
			t.Errorf("%q: got %q, %v, want %q", text, got, err, want)
		}
	}
	for text, want := range map[string]string{
		"h:5432/db?sslmode=disable": "postgres://h:5432/db?sslmode=disable", " host=/tmp password=a://b@\n": "host=/tmp password=a://b@",
		"postgresql://h?user=a@b": "postgresql://h?user=a@b", "localhost": "postgres://localhost", "postgres://u:12/34@h/db": "",
	} {
		if got, err := userinput.Postgres(text, same); got != want {
			t.Errorf("%q: got %q, %v, want %q", text, got, err, want)
		}
	}
}

func TestDuration(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		" 90s\n": "1m30s", "1.5d": "36h0m0s", "0": "<nil>", "5": "unit is missing", "soon": "such as", "999999d": "such as", "NaNd": "such as",
	} {
		var d userinput.Duration
		if got := fmt.Sprint(d.Set(text), &d); !strings.Contains(got, want) {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}

func FuzzInput(f *testing.F) {
	f.Add("1/#")
	f.Add("2d")
	f.Fuzz(func(t *testing.T, text string) {
		quote := func(s string) (string, error) { return "", errors.New(s) }
		_, redisErr := userinput.Redis("u:"+text+"sesame@h", quote)
		_, postgresErr := userinput.Postgres(text+" password=sesame", quote)
		if got := fmt.Sprint(redisErr, postgresErr); strings.Contains(got, "sesame") {
			t.Errorf("got %s", got)
		}
		var d, again userinput.Duration
		if d.Set(text) == nil && (again.Set(d.String()) != nil || again != d) {
			t.Errorf("%q is %v, and then %v", text, d, again)
		}
	})
}
