package service

import (
	"errors"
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

func TestMailerKeepsSecretsOutOfErrors(t *testing.T) {
	t.Parallel()
	echo := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/crash" {
			panic(http.ErrAbortHandler)
		}
		http.Error(w, "cannot POST "+r.RequestURI, http.StatusNotFound)
	}))
	defer echo.Close()
	for _, endpoint := range []string{"http://u:sesame@127.0.0.1:port", echo.URL + "/crash?key=sesame", echo.URL + "?key=sesame"} {
		if err := HTTPMailer(endpoint)(t.Context(), Email{}); err == nil || strings.Contains(err.Error(), "sesame") {
			t.Errorf("got %v, want an error without the secret", err)
		}
	}
}

func TestMailerReusesItsConnection(t *testing.T) {
	clients := make(chan string, 2) // not parallel: closing any test server closes idle connections
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		clients <- r.RemoteAddr
		_, _ = w.Write([]byte("queued"))
	}))
	defer provider.Close()
	send := HTTPMailer(provider.URL)
	if err := errors.Join(send(t.Context(), Email{}), send(t.Context(), Email{})); err != nil {
		t.Fatal(err)
	}
	if first, second := <-clients, <-clients; first != second {
		t.Errorf("got connections from %s and %s, want one", first, second)
	}
}
