package s3compat_test

import (
	"bytes"
	"errors"
	"io"
	"mime"
	"net/http"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
)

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
	srv, _ := s3test.NewGateways(t) // unlike the fake, a real server checks signatures
	opts := &s3compat.Options{Prefix: s3test.FreshPrefix(), Grace: -1, Presigner: s3.NewPresignClient(srv.Client())}
	s, f := s3test.Open(t, srv, opts), s3test.By(s3test.Alice, 5)
	s3test.Claim(t, s, f)
	const name = "März \"final\"\r\n.csv"
	for _, size := range []int{0, 100, 20_000} {
		s3test.WantErr(t, "put", s.Put(t.Context(), f, "reports/"+name, bytes.NewReader(s3test.Pattern(size)), &s3compat.PutOptions{ContentType: "text/csv"}), nil)
		d, err := s.PresignGet(t.Context(), s3test.Resource, "reports/"+name, time.Minute, nil)
		if err != nil {
			t.Fatal(err)
		}
		s3test.Put(t, s, f, "reports/"+name, []byte("replaced"))
		header := fetch(t, d, s3test.Pattern(size))
		_, params, _ := mime.ParseMediaType(header.Get("Content-Disposition"))
		if header.Get("Content-Type") != "text/csv" || params["filename"] != name {
			t.Errorf("%d bytes: got the headers %q, want the type text/csv and the filename %q", size, header, name)
		}
	}
	s3test.Claim(t, s, s3test.By(s3test.Bob, 6))
	collect(t, s, s3test.By(s3test.Bob, 6))
	if left := s3test.Objects(t, srv, opts.Prefix+"/invoices/d/"); len(left) != 0 {
		t.Errorf("left behind: %v", left)
	}
}

func TestPresignedDownloadsThatAreRefused(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	writer := s3test.Open(t, srv, nil)
	s3test.Claim(t, writer, s3test.By(s3test.Alice, 5))
	s3test.Put(t, writer, s3test.By(s3test.Alice, 5), "inline", []byte("v"))
	s3test.Put(t, writer, s3test.By(s3test.Alice, 5), "object", s3test.Pattern(20_000))
	s3test.WantErr(t, "no presigner", s3test.Second(writer.PresignGet(t.Context(), s3test.Resource, "object", time.Minute, nil)), s3compat.ErrNoPresigner)
	s := s3test.Open(t, srv, &s3compat.Options{ReadOnly: true, Presigner: s3.NewPresignClient(srv.Client())})
	for key, want := range map[string]error{"object": nil, "inline": s3compat.ErrReadOnly, "absent": fencedstore.ErrNotFound, "": s3compat.ErrInvalidKey} {
		s3test.WantErr(t, key, s3test.Second(s.PresignGet(t.Context(), s3test.Resource, key, time.Minute, nil)), want)
	}
	s3test.WantErr(t, "expires", s3test.Second(s.PresignGet(t.Context(), s3test.Resource, "object", 0, nil)), fencedstore.ErrInvalidArgument)
	header := &s3compat.DownloadOptions{ContentDisposition: "inline\r\nSet-Cookie: a"}
	s3test.WantErr(t, "header", s3test.Second(s.PresignGet(t.Context(), s3test.Resource, "object", time.Minute, header)), fencedstore.ErrInvalidArgument)
}

func TestLinkToASmallValueLastsLikeOneToALargeValue(t *testing.T) {
	t.Parallel()
	for _, size := range []int{100, 20_000} {
		srv, passed := s3test.NewFake(t), time.Duration(0)
		s := s3test.Open(t, srv, &s3compat.Options{Prefix: "p", Presigner: s3.NewPresignClient(srv.Client())})
		s3compat.SetNow(s, func() time.Time { return time.Now().Add(passed) })
		s3test.Put(t, s, claimAs(t, s, 5), "k", s3test.Pattern(size))
		var links []s3compat.Download
		for id := range int64(3) {
			d, err := s.PresignGet(t.Context(), s3test.Resource, "k", 24*time.Hour, nil)
			s3test.WantErr(t, "presign", err, nil)
			links, passed = append(links, d), passed+2*time.Hour
			collect(t, s, claimAs(t, s, 6+id))
			fetch(t, links[0], s3test.Pattern(size))
		}
		f := claimAs(t, s, 9)
		s3test.Put(t, s, f, "k", []byte("replaced"))
		for range 2 {
			collected(t, s, f, s3compat.Collected{Waiting: 1})
			fetch(t, links[2], s3test.Pattern(size))
		}
		passed += 2 * time.Hour
		s3test.Put(t, s, f, "other", []byte("the resource is never idle"))
		collected(t, s, f, s3compat.Collected{Objects: 1, Bytes: int64(size)})
	}
}

func TestLinkToASmallValueOutlastsARename(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	s := s3test.Open(t, srv, &s3compat.Options{Prefix: "p", Presigner: s3.NewPresignClient(srv.Client())})
	s3test.Put(t, s, claimAs(t, s, 5), "old", []byte("v"))
	d, err := s.PresignGet(t.Context(), s3test.Resource, "old", 7*24*time.Hour, nil)
	s3test.WantErr(t, "presign", err, nil)
	f := claimAs(t, s, 6)
	s3test.WantErr(t, "rename", errors.Join(s.Copy(t.Context(), f, "old", "new"), s.Delete(t.Context(), f, "old")), nil)
	collected(t, restart(t, srv, 6), f, s3compat.Collected{})
	fetch(t, d, []byte("v"))
	// A presigned URL lasts at most seven days, so on day 8 GC may delete its object.
	collected(t, restart(t, srv, 8), f, s3compat.Collected{Objects: 1, Bytes: 1})
}
