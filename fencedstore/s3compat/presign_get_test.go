package s3compat_test

import (
	"bytes"
	"io"
	"mime"
	"net/http"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
)

// fetch downloads as a browser does.
func fetch(t *testing.T, d s3compat.Download, want []byte) http.Header {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, d.URL, http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.DefaultTransport.RoundTrip(req)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	if got, err := io.ReadAll(resp.Body); err != nil || !bytes.Equal(got, want) || d.Size != int64(len(want)) {
		t.Errorf("got %s with %.100q, %v, want %d bytes", resp.Status, got, err, len(want))
	}
	return resp.Header
}

func TestPresignedDownload(t *testing.T) {
	t.Parallel()
	srv, _ := newGateways(t) // it checks signatures
	opts := &s3compat.Options{Prefix: freshPrefix(), Grace: -1, Presigner: s3.NewPresignClient(srv.client())}
	s, f := open(t, srv, opts), by(alice, 5)
	claim(t, s, f)
	const name = "März \"final\"\r\n.csv"
	for _, size := range []int{0, 100, 20_000} {
		wantErr(t, "put", s.Put(t.Context(), f, "reports/"+name, bytes.NewReader(pattern(size)), &s3compat.PutOptions{ContentType: "text/csv"}), nil)
		d, err := s.PresignGet(t.Context(), resource, "reports/"+name, time.Minute, nil)
		if err != nil {
			t.Fatal(err)
		}
		put(t, s, f, "reports/"+name, []byte("replaced"))
		header := fetch(t, d, pattern(size))
		_, params, _ := mime.ParseMediaType(header.Get("Content-Disposition"))
		if header.Get("Content-Type") != "text/csv" || params["filename"] != name {
			t.Errorf("%d bytes: got the headers %q", size, header)
		}
	}
	claim(t, s, by(bob, 6))
	collect(t, s, by(bob, 6))
	if left := objects(t, srv, opts.Prefix+"/invoices/d/"); len(left) != 0 {
		t.Errorf("left behind: %v", left)
	}
}

func TestPresignedDownloadsThatAreRefused(t *testing.T) {
	t.Parallel()
	srv := newFake(t)
	writer := open(t, srv, nil)
	claim(t, writer, by(alice, 5))
	put(t, writer, by(alice, 5), "inline", []byte("v"))
	put(t, writer, by(alice, 5), "object", pattern(20_000))
	wantErr(t, "no presigner", second(writer.PresignGet(t.Context(), resource, "object", time.Minute, nil)), s3compat.ErrNoPresigner)
	s := open(t, srv, &s3compat.Options{ReadOnly: true, Presigner: s3.NewPresignClient(srv.client())})
	for key, want := range map[string]error{"object": nil, "inline": s3compat.ErrReadOnly, "absent": fencedstore.ErrNotFound, "": s3compat.ErrInvalidKey} {
		wantErr(t, key, second(s.PresignGet(t.Context(), resource, key, time.Minute, nil)), want)
	}
	wantErr(t, "expires", second(s.PresignGet(t.Context(), resource, "object", 0, nil)), fencedstore.ErrInvalidArgument)
	header := &s3compat.DownloadOptions{ContentDisposition: "inline\r\nSet-Cookie: a"}
	wantErr(t, "header", second(s.PresignGet(t.Context(), resource, "object", time.Minute, header)), fencedstore.ErrInvalidArgument)
}
