package httpfence_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
)

var documentWriters = map[string]func(w http.ResponseWriter, body string){
	"at once": func(w http.ResponseWriter, body string) { _, _ = io.WriteString(w, body) },
	"in pieces": func(w http.ResponseWriter, body string) {
		for piece := range slices.Chunk([]byte(body), 100) {
			_, _ = w.Write(piece)
		}
	},
	"copied": func(w http.ResponseWriter, body string) {
		_, _ = io.CopyN(w, strings.NewReader(body), int64(len(body)))
	},
	"with its length": func(w http.ResponseWriter, body string) {
		w.Header().Set("Content-Length", strconv.Itoa(len(body)))
		_, _ = io.WriteString(w, body)
	},
	"after a flush": func(w http.ResponseWriter, body string) {
		_ = http.NewResponseController(w).Flush()
		_, _ = io.WriteString(w, body)
	},
}

func document(size int) string {
	var text strings.Builder
	for i := 0; text.Len() < size; i++ {
		text.WriteString(strconv.Itoa(i))
	}
	return text.String()[:size]
}

// A handler writes a JSON document and then calls WriteError. The client must not receive the whole
// document, or its json.Decoder would report success.
func TestDecoderGetsADocumentOnlyIfNoErrorFollows(t *testing.T) {
	t.Parallel()
	h := httpfence.Require(nil, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		size, _ := strconv.Atoi(r.FormValue("size"))
		documentWriters[r.FormValue("how")](w, strconv.Quote(document(size))+"\n")
		if r.FormValue("refuse") == "true" {
			httpfence.WriteError(w, stale)
		}
	}))
	for _, http2 := range []bool{false, true} {
		url, _, client := serveProtocol(t, http2, h)
		decode := func(how string, size int, refuse bool) (got string, err error) {
			query := fmt.Sprintf("?how=%s&size=%d&refuse=%v", strings.ReplaceAll(how, " ", "+"), size, refuse)
			req, err := http.NewRequestWithContext(fenced(t), http.MethodPost, url+query, nil)
			wantErr(t, err, nil)
			resp, err := client.Do(req)
			if err != nil {
				return "", err
			}
			defer func() { _ = resp.Body.Close() }()
			err = json.NewDecoder(resp.Body).Decode(&got)
			return got, err
		}
		for how := range documentWriters {
			for _, size := range []int{10, 4093, 4094, 4500, 8190, 20_000, 100_000} {
				if got, err := decode(how, size, false); err != nil || got != document(size) {
					t.Errorf("HTTP2 %v, %d bytes %s: got %d bytes, %v; want the whole document and no error", http2, size, how, len(got), err)
				}
				_, err := decode(how, size, true)
				if !errors.Is(err, fencedstore.ErrStale) && !errors.Is(err, fencedstore.ErrUnknownOutcome) {
					t.Errorf("HTTP2 %v, %d bytes %s, refused: got %v, want ErrStale or ErrUnknownOutcome", http2, size, how, err)
				}
			}
		}
	}
}

func TestRecoveredPanicKeepsTheEndOfAReadUnlessItWasRefused(t *testing.T) {
	t.Parallel()
	for refusal, want := range map[error]error{nil: nil, stale: io.ErrUnexpectedEOF} {
		h := httpfence.Require(nil, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.WriteString(w, strconv.Quote(document(10_000)))
			httpfence.WriteError(w, refusal)
			panic("after the response")
		}))
		url, _, client := serveProtocol(t, false, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			defer func() { _ = recover() }()
			h.ServeHTTP(w, r)
		}))
		req, err := http.NewRequestWithContext(fenced(t), http.MethodGet, url, nil)
		wantErr(t, err, nil)
		resp, err := client.Do(req)
		if err == nil {
			err = json.NewDecoder(resp.Body).Decode(new(string))
			_ = resp.Body.Close()
		}
		wantErr(t, err, want)
	}
}
