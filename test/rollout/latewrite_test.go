package rollout_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/internal/testenv"
)

// lateLink is the HTTP client of an S3 store. It delays one write until its sender has given up.
type lateLink struct {
	// giveUp is set while the link waits for the write to delay. It ends the sender's context.
	giveUp  atomic.Pointer[context.CancelFunc]
	delayed chan *http.Request
}

// delayNextWrite makes the link keep the next PUT, and call giveUp in place of an answer.
func (l *lateLink) delayNextWrite(giveUp context.CancelFunc) { l.giveUp.Store(&giveUp) }

func (l *lateLink) Do(r *http.Request) (*http.Response, error) {
	if r.Method != http.MethodPut {
		return http.DefaultTransport.RoundTrip(r)
	}
	giveUp := l.giveUp.Swap(nil)
	if giveUp == nil {
		return http.DefaultTransport.RoundTrip(r)
	}
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return nil, err
	}
	late := r.Clone(context.WithoutCancel(r.Context()))
	late.Body = io.NopCloser(bytes.NewReader(body))
	l.delayed <- late
	(*giveUp)()
	<-r.Context().Done()
	return nil, r.Context().Err()
}

// deliver sends the delayed write to the server, and returns the status of the answer.
func (l *lateLink) deliver(t *testing.T) int {
	t.Helper()
	select {
	case late := <-l.delayed:
		answer, err := http.DefaultTransport.RoundTrip(late)
		must(t, err)
		must(t, answer.Body.Close())
		return answer.StatusCode
	default:
		t.Fatal("no write was delayed")
		return 0
	}
}

// newS3Client returns a client for server that has static credentials.
func newS3Client(server *testenv.S3, optFns ...func(*s3.Options)) *s3.Client {
	keys := aws.Credentials{AccessKeyID: server.AccessKey, SecretAccessKey: server.SecretKey}
	provider := aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) { return keys, nil })
	opts := s3.Options{BaseEndpoint: aws.String(server.DirectURL()), Region: "us-east-1", UsePathStyle: true, Credentials: provider}
	return s3.New(opts, optFns...)
}

// The task issues an invoice unless it finds one. The first run's write reaches S3 just after the
// second run has looked for it. The claim of a new term makes S3 refuse that write.
func TestLeaderAfterALateWriteToS3(t *testing.T) {
	t.Parallel()
	server := testenv.NewS3(t)
	link := &lateLink{delayed: make(chan *http.Request, 1)}
	client := newS3Client(server, func(o *s3.Options) { o.HTTPClient = link })
	store, err := s3compat.Open(t.Context(), client, server.Bucket, nil)
	must(t, err)
	locker := newLocker(t, newRedis(t), &fencedlock.Options{Stores: []fencedstore.Claimer{store}})
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()

	run := 0
	lateStatus := 0
	leadUntilSuccess(ctx, t, locker, func(ctx context.Context, f fencedstore.Fence) error {
		ctx, giveUp := context.WithCancel(ctx)
		defer giveUp()
		issued, err := store.List(ctx, f.Resource, "invoices/")
		if err != nil || len(issued) > 0 {
			return err
		}
		run++
		switch run {
		case 1:
			link.delayNextWrite(giveUp)
		case 2:
			lateStatus = link.deliver(t)
		}
		return store.Put(ctx, f, fmt.Sprint("invoices/", run), strings.NewReader("30"), nil)
	})

	if lateStatus != http.StatusPreconditionFailed {
		t.Errorf("S3 answered the late write with %d, want a refusal", lateStatus)
	}
	issued, err := store.List(ctx, "scheduler", "invoices/")
	must(t, err)
	if len(issued) != 1 {
		t.Errorf("got %d invoices, want 1", len(issued))
	}
}
