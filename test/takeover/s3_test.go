package takeover_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/internal/testenv"
)

// index describes an S3 object that holds a JSON list of entries. Key is also the lock's name.
type index struct {
	Redis, URL, Bucket, AccessKey, SecretKey, Key string
	// Bare says that writers use a plain PutObject, without fencing.
	Bare bool
}

func (x index) client(transport http.RoundTripper) *s3.Client {
	return s3.New(s3.Options{
		BaseEndpoint: &x.URL, Region: "us-east-1", UsePathStyle: true, HTTPClient: &http.Client{Transport: transport},
		RequestChecksumCalculation: aws.RequestChecksumCalculationWhenRequired,
		Credentials: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: x.AccessKey, SecretAccessKey: x.SecretKey}, nil
		}),
	})
}

func (x index) read(ctx context.Context, client *s3.Client) (entries []string, err error) {
	out, err := client.GetObject(ctx, &s3.GetObjectInput{Bucket: &x.Bucket, Key: &x.Key})
	if err != nil {
		return nil, err
	}
	defer func() { _ = out.Body.Close() }()
	body, err := io.ReadAll(out.Body)
	if err != nil {
		return nil, err
	}
	err = json.Unmarshal(body, &entries)
	return entries, err
}

func (x index) put(ctx context.Context, client *s3.Client, body []byte) error {
	_, err := client.PutObject(ctx, &s3.PutObjectInput{Bucket: &x.Bucket, Key: &x.Key, Body: bytes.NewReader(body)})
	return err
}

func (x index) locker(t *testing.T, stores ...fencedstore.Claimer) *fencedlock.Locker {
	t.Helper()
	rdb := redis.NewClient(&redis.Options{Addr: x.Redis})
	l, err := fencedlock.New(rdb, &fencedlock.Options{TTL: 500 * time.Millisecond, Stores: stores})
	must(t, err)
	t.Cleanup(func() { _, _ = l.Close(), rdb.Close() })
	return l
}

// indexJob tells an indexer to add Entry. If StallAt is n > 0, the indexer stalls before the nth
// request of its write.
type indexJob struct {
	Entry   string
	StallAt int
}

// Messages from an indexer process to the test. Any other message is an error text.
const (
	indexerStalled = "stalled"
	indexerAdded   = "added"
)

// stallingTransport pauses one HTTP request, by calling its stall function before it sends the
// request. The stallAt method chooses which request.
type stallingTransport struct {
	mu    sync.Mutex
	left  int
	stall func()
}

func (s *stallingTransport) stallAt(request int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.left = request
}

func (s *stallingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	s.mu.Lock()
	counts := r.Method != http.MethodHead && !strings.Contains(r.URL.Path, "~probe")
	if counts {
		s.left--
	}
	stalls := counts && s.left == 0
	s.mu.Unlock()
	if stalls {
		s.stall()
	}
	return http.DefaultTransport.RoundTrip(r)
}

var indexerRole = testenv.Role[index]{Name: "indexer", Run: runIndexer}

// runIndexer is a child process that adds entries to the index. It ignores the loss of its lock, so
// that only the store can stop a stale write.
func runIndexer(t *testing.T, x index, parent *testenv.Parent) {
	t.Helper()
	transport := &stallingTransport{stall: func() { parent.Send(indexerStalled); parent.Wait() }}
	client := x.client(transport)
	var stores []fencedstore.Claimer
	write := func(ctx context.Context, _ fencedstore.Fence, body []byte) error { return x.put(ctx, client, body) }
	if !x.Bare {
		store, err := s3compat.Open(t.Context(), client, x.Bucket, nil)
		must(t, err)
		stores = append(stores, store)
		write = func(ctx context.Context, f fencedstore.Fence, body []byte) error {
			return store.Publish(ctx, f, x.Key, bytes.NewReader(body), &s3compat.PublishOptions{ContentType: "application/json"})
		}
	}
	locker := x.locker(t, stores...)
	for job := new(indexJob); parent.Receive(job); {
		added := false
		err := locker.Do(t.Context(), x.Key, nil, func(ctx context.Context, f fencedstore.Fence) error {
			ctx = context.WithoutCancel(ctx)
			entries, err := x.read(ctx, client)
			if err != nil {
				return err
			}
			if !slices.Contains(entries, job.Entry) {
				entries = append(entries, job.Entry)
			}
			body, _ := json.Marshal(entries)
			transport.stallAt(job.StallAt)
			defer transport.stallAt(0)
			err = write(ctx, f, body)
			added = err == nil
			return err
		})
		if added {
			parent.Send(indexerAdded)
		} else {
			parent.Send(fmt.Sprint(err))
		}
	}
}

const entriesEach = 50

// addEntries adds entries through a child process, and retries each until it is acknowledged. Every
// eighth write stalls, and the child is then killed or paused until its lock expires.
func addEntries(t *testing.T, x index, process int) {
	t.Helper()
	child, bystander := indexerRole.Start(t, x), x.locker(t)
	requests := 6 // number of S3 requests per write, not counting HEAD
	if x.Bare {
		requests = 1
	}
	for i := range entriesEach {
		job, harm := indexJob{Entry: fmt.Sprint(process, "/", i)}, i/8
		if i%8 == 2*process {
			job.StallAt = 1 + harm%requests
		}
		for answer, tries := "", 0; answer != indexerAdded; tries++ {
			if tries == 20 {
				t.Fatalf("entry %s: %s", job.Entry, answer)
			}
			child.Send(t, job)
			child.Receive(t, &answer)
			if answer != indexerStalled {
				continue
			}
			job.StallAt = 0
			if harm%3 == process {
				child.Kill(t)
				child = indexerRole.Start(t, x)
				continue
			}
			child.Pause(t)
			must(t, bystander.Do(t.Context(), x.Key, nil, func(context.Context, fencedstore.Fence) error { return nil }))
			child.Resume(t)
			child.Send(t, "go on")
			child.Receive(t, &answer)
		}
	}
}

// lostEntries runs three indexers and a reader, and counts the acknowledged entries that were lost.
func lostEntries(t *testing.T, bare bool) int {
	t.Helper()
	server := testenv.NewS3(t)
	urls := []string{server.DirectURL()}
	if !server.Given() {
		urls = append(urls, server.Gateway(t).DirectURL())
	}
	x := index{testenv.NewRedis(t).Addr(), urls[0], server.Bucket, server.AccessKey, server.SecretKey, fencedstore.NewHolder() + "/index.json", bare}
	reader := x.client(http.DefaultTransport)
	must(t, x.put(t.Context(), reader, []byte("[]")))
	const processes = 3
	var indexers sync.WaitGroup
	for process := range processes {
		own := x
		own.URL = urls[process%len(urls)]
		indexers.Go(func() { t.Run(fmt.Sprint("process ", process), func(t *testing.T) { addEntries(t, own, process) }) })
	}
	done := make(chan struct{})
	go func() { indexers.Wait(); close(done) }()
	var entries []string
	for running := true; running; {
		select {
		case <-done:
			running = false
		case <-time.After(10 * time.Millisecond):
		}
		var err error
		if entries, err = x.read(t.Context(), reader); err != nil {
			t.Errorf("a plain reader got %v, want no error", err)
		}
	}
	return processes*entriesEach - len(entries)
}

func TestIndexInS3KeepsEveryEntryOfPausedAndKilledWriters(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	if lost := lostEntries(t, false); lost != 0 {
		t.Errorf("%d acknowledged entries are lost", lost)
	}
}

func TestIndexInS3LosesEntriesWithABarePutObject(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	lost := lostEntries(t, true)
	t.Logf("%d acknowledged entries are lost", lost)
	if lost == 0 {
		t.Error("the faults do no harm, so the fenced test shows nothing")
	}
}
