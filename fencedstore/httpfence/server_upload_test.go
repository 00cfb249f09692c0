package httpfence_test

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"mime/multipart"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore/httpfence"
	"github.com/fenced-go/fenced/internal/testenv"
)

func openUpload(upload *multipart.FileHeader) error {
	file, err := upload.Open()
	if err != nil {
		return err
	}
	return file.Close()
}

func isDeleted(upload *multipart.FileHeader) bool {
	return errors.Is(openUpload(upload), fs.ErrNotExist)
}

type uploadServer struct {
	requires      int // how many times the handler is wrapped in Require
	http2, panics bool
}

// upload posts a form, reads the whole response, and returns the server's temporary file.
func (s uploadServer) upload(t *testing.T) *multipart.FileHeader {
	t.Helper()
	const body = "--b\r\nContent-Disposition: form-data; name=f; filename=f\r\n\r\ncontent\r\n--b--\r\n"
	var parsed *multipart.Form
	var h http.Handler = http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if err := r.ParseMultipartForm(1); err != nil {
			t.Errorf("got %v, want a form", err)
		}
		parsed = r.MultipartForm
		if s.panics {
			panic("after the upload")
		}
	})
	for range s.requires {
		h = httpfence.Require(nil, h)
	}
	forms := make(chan *multipart.Form, 1)
	url, client, _ := serveProtocol(t, s.http2, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		recovering(h)(w, r)
		if err := openUpload(parsed.File["f"][0]); err != nil {
			t.Errorf("outer middleware got %v, want the file", err)
		}
		forms <- parsed
	}))
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url, strings.NewReader(body))
	wantErr(t, err, nil)
	req.Header.Set("Fence", fence.String())
	req.Header.Set("Content-Type", "multipart/form-data; boundary=b")
	resp, err := client.Do(req)
	wantErr(t, err, nil)
	_, err = io.Copy(io.Discard, resp.Body)
	wantErr(t, err, nil)
	wantErr(t, resp.Body.Close(), nil)
	form := <-forms
	t.Cleanup(func() { wantErr(t, form.RemoveAll(), nil) })
	return form.File["f"][0]
}

func TestUploadsTemporaryFileLastsAsLongAsItsRequest(t *testing.T) {
	t.Parallel()
	for _, server := range []uploadServer{{requires: 0}, {requires: 1}, {requires: 2}, {requires: 1, panics: true}} {
		t.Run(fmt.Sprintf("%+v", server), func(t *testing.T) {
			t.Parallel()
			upload := server.upload(t)
			testenv.Eventually(t, 20*time.Second, "the file is deleted", func() bool { return isDeleted(upload) })
		})
	}
}

// Whether the HTTP/2 server deletes the temporary file is up to net/http: that of Go 1.27.3 never
// does. So compare with a handler without Require.
func TestUploadsTemporaryFileOnHTTP2LastsAsLongAsWithoutRequire(t *testing.T) {
	t.Parallel()
	want := isDeleted(uploadServer{http2: true}.upload(t))
	got := isDeleted(uploadServer{http2: true, requires: 1}.upload(t))
	if got != want {
		t.Errorf("the file is deleted: got %t, want %t as without Require", got, want)
	}
}
