package httpfence

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestOpenResponseFreesWhatItHasSent(t *testing.T) {
	t.Parallel()
	for name, send := range map[string]func(*response){
		"a flush":       (*response).Flush,
		"a short write": func(r *response) { _, _ = r.Write(make([]byte, 1)) },
		"a long write":  func(r *response) { _, _ = r.Write(make([]byte, maxHeld)) },
	} {
		r := &response{
			ResponseWriter: httptest.NewRecorder(),
			req:            httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", nil),
		}
		_, _ = r.Write(make([]byte, maxHeld))
		send(r)
		if cap(r.body) > maxBuffered {
			t.Errorf("after %s: the buffer takes %d bytes, want at most %d", name, cap(r.body), maxBuffered)
		}
	}
}
