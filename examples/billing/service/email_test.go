package service

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// Following a redirect would turn the POST into a GET, and lose the email.
func TestMailerDoesNotTakeARedirectForSuccess(t *testing.T) {
	t.Parallel()
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			http.Redirect(w, r, "/login", http.StatusFound)
		}
	}))
	defer provider.Close()
	if err := HTTPMailer(provider.URL)(t.Context(), Email{}); err == nil || !strings.Contains(err.Error(), "302") {
		t.Errorf("got %v, want the status 302", err)
	}
}

func TestMailerKeepsThePasswordOutOfErrors(t *testing.T) {
	t.Parallel()
	if err := HTTPMailer("http://u:sesame@127.0.0.1:port")(t.Context(), Email{}); err == nil || strings.Contains(err.Error(), "sesame") {
		t.Errorf("got %v, want an error without the password", err)
	}
}
