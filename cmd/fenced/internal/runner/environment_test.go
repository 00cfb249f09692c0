package runner

import (
	"maps"
	"strings"
	"testing"
)

func TestLibpqVariables(t *testing.T) {
	t.Setenv("PGOPTIONS", "")
	t.Setenv("PGSERVICE", "")
	got, err := libpqVariables("postgres://u:p@ss@a:1,[::1]:2/d?ssl=true&sslrootcert=ca")
	want := map[string]string{
		"PGUSER": "u", "PGPASSWORD": "p@ss", "PGHOST": "a,::1", "PGPORT": "1,2", "PGDATABASE": "d", "PGSSLMODE": "require", "PGSSLROOTCERT": "ca", "PGHOSTADDR": "",
	}
	if err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v, %v, want %v", got, err, want)
	}
	for _, address := range []string{"service=a host=b", "host=a sslpassword=b"} {
		if _, err := libpqVariables(address); err == nil || !strings.HasPrefix(err.Error(), "--pg-env") {
			t.Errorf("libpqVariables(%q): got %v, want an error that begins with --pg-env", address, err)
		}
	}
}
