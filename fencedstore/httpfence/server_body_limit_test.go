package httpfence_test

import (
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedstore/httpfence"
)

func TestRefusedBodiesGetTheSameStatusAndConnectionAsWithoutRequire(t *testing.T) {
	t.Parallel()
	decode := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := json.NewDecoder(r.Body).Decode(new(string)); err != nil {
			w.WriteHeader(http.StatusBadRequest)
		}
	})
	long := strings.Repeat("a", 9000)
	for body, closes := range map[string]bool{"malformed" + long: false, `"` + long + long + `"`: true} {
		for name, h := range map[string]http.Handler{"bare": decode, "Require": httpfence.Require(nil, decode)} {
			url, _, client := serveProtocol(t, false, http.MaxBytesHandler(h, 10_000))
			req, err := http.NewRequestWithContext(fenced(t), http.MethodPost, url, strings.NewReader(body))
			wantErr(t, err, nil)
			resp, err := client.Do(req)
			wantErr(t, err, nil)
			_, _ = io.Copy(io.Discard, resp.Body)
			wantErr(t, resp.Body.Close(), nil)
			if resp.StatusCode != http.StatusBadRequest || resp.Close != closes {
				t.Errorf("%s, %.9s: got status %d and Close %v, want 400 and %v", name, body, resp.StatusCode, resp.Close, closes)
			}
		}
	}
}
