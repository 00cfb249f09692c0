package httpfence_test

import (
	"errors"
	"fmt"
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

func TestUploadsTemporaryFileLastsAsLongAsItsRequest(t *testing.T) {
	t.Parallel()
	const form = "--b\r\nContent-Disposition: form-data; name=f; filename=f\r\n\r\ncontent\r\n--b--\r\n"
	for _, c := range []struct {
		requires      int
		http2, panics bool
	}{{requires: 0}, {requires: 1}, {requires: 2}, {requires: 1, http2: true}, {requires: 1, panics: true}} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			t.Parallel()
			var parsed *multipart.FileHeader
			var h http.Handler = http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				if err := r.ParseMultipartForm(1); err != nil {
					t.Errorf("got %v, want a form", err)
				}
				parsed = r.MultipartForm.File["f"][0]
				if c.panics {
					panic("after the upload")
				}
			})
			for range c.requires {
				h = httpfence.Require(nil, h)
			}
			uploads := make(chan *multipart.FileHeader, 1)
			url, _, client := serveProtocol(t, c.http2, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				recovering(h)(w, r)
				if err := openUpload(parsed); err != nil {
					t.Errorf("outer middleware got %v, want the file", err)
				}
				uploads <- parsed
			}))
			req, err := http.NewRequestWithContext(fenced(t), http.MethodPost, url, strings.NewReader(form))
			wantErr(t, err, nil)
			req.Header.Set("Content-Type", "multipart/form-data; boundary=b")
			resp, err := client.Do(req)
			wantErr(t, err, nil)
			wantErr(t, resp.Body.Close(), nil)
			upload := <-uploads
			testenv.Eventually(t, 20*time.Second, "the file is deleted", func() bool {
				return errors.Is(openUpload(upload), fs.ErrNotExist)
			})
		})
	}
}
