// Peer is built against a release and against today's code, in the module contrib/grpcfence.
//
//	peer serve PROTOCOL          prints its address, and then the fences of each request
//	peer call PROTOCOL ADDRESS   makes a request of each kind, and prints the results
//	peer fail PROTOCOL ADDRESS   makes requests whose handlers fail late
//	peer set PROTOCOL ADDRESS    makes a request with more fences than one header holds
//	peer ack PROTOCOL ADDRESS    makes a request that must be acknowledged
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	pb "google.golang.org/grpc/interop/grpc_testing"

	"github.com/fenced-go/fenced/contrib/grpcfence"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
	"github.com/fenced-go/fenced/fencedstore/memstore"
	"github.com/fenced-go/fenced/fencedstore/remote"
)

// resource needs escaping in both headers.
const resource = `a/ü, 100%;&`

func needsAck() bool { return os.Args[1] == "ack" }

func main() {
	slog.SetDefault(slog.New(slog.DiscardHandler))
	client := map[string]func(fencedstore.Claimer, func(context.Context) error){"call": call, "fail": fail, "set": sendSet, "ack": writeOnce}[os.Args[1]]
	switch isHTTP := os.Args[2] == "http"; {
	case client == nil && isHTTP:
		serveHTTP(listen())
	case client == nil:
		serveGRPC(listen())
	case isHTTP:
		client(dialHTTP("http://" + os.Args[3]))
	default:
		client(dialGRPC(os.Args[3]))
	}
}

func listen() net.Listener {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	fmt.Println(listener.Addr())
	return listener
}

// service prints what it receives.
type service struct {
	pb.UnimplementedTestServiceServer
	store *memstore.Store
}

func (s service) Claim(ctx context.Context, f fencedstore.Fence) error {
	_, leased := fencedstore.Remaining(ctx)
	deadline, _ := ctx.Deadline()
	fmt.Printf("claim %s leased=%v limited=%v\n", describe(f), leased, time.Until(deadline) <= claimTimeout)
	if f.Resource == "broken" {
		return io.ErrUnexpectedEOF
	}
	return s.store.Claim(ctx, f)
}

func (s service) write(ctx context.Context) error {
	inner, outer := fencedstore.Tenures(ctx)
	line := "write"
	for _, t := range outer {
		line += " outer " + describe(t.Fence)
	}
	for _, t := range inner {
		line += " " + describe(t.Fence)
	}
	fmt.Println(line)
	if must(fencedstore.FromContext(ctx)).Holder == "lost" {
		return fencedstore.ErrUnknownOutcome
	}
	return s.store.Write(ctx, must(fencedstore.FromContext(ctx)), "key", nil)
}

func (s service) EmptyCall(ctx context.Context, _ *pb.Empty) (*pb.Empty, error) {
	return &pb.Empty{}, s.write(ctx)
}

func describe(f fencedstore.Fence) string {
	return fmt.Sprintf("%d %q %q", f.ID, string(f.Holder), f.Resource)
}

func authorize[Request any](_ Request, resource string) error {
	if resource == "forbidden" {
		return errors.New("not yours")
	}
	return nil
}

// lowCeiling makes the service refuse an ID that the client sends.
var lowCeiling = &remote.Options{MaxID: func() int64 { return 100 }}

func serveHTTP(listener net.Listener) {
	s := service{store: memstore.New()}
	http.Handle("/claim", must(httpfence.NewClaimHandler([]fencedstore.Claimer{s}, lowCeiling, authorize[*http.Request])))
	http.Handle("/write", httpfence.Require(func(*http.Request) string { return resource }, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if must(fencedstore.FromContext(r.Context())).Holder == "late" {
			fmt.Fprintln(w, "working")
		}
		if err := s.write(r.Context()); !httpfence.WriteError(w, err) {
			check(err)
		}
	})))
	check(http.Serve(listener, nil))
}

func serveGRPC(listener net.Listener) {
	s, server := service{store: memstore.New()}, grpc.NewServer(grpcfence.ServerOptions(nil)...)
	pb.RegisterTestServiceServer(server, s)
	check(grpcfence.RegisterClaimService(server, []fencedstore.Claimer{s}, lowCeiling, authorize[context.Context]))
	check(server.Serve(listener))
}

func dialHTTP(url string) (fencedstore.Claimer, func(context.Context) error) {
	client := must(httpfence.NewClient(&http.Client{}, url))
	return must(httpfence.NewClaimer(client, url+"/claim", nil)), func(ctx context.Context) error {
		resp, err := client.Do(must(http.NewRequestWithContext(ctx, http.MethodPost, url+"/write", nil)))
		if err != nil {
			return err
		}
		if resp.StatusCode != http.StatusOK {
			err = errors.New(resp.Status)
		}
		return errors.Join(err, resp.Body.Close())
	}
}

func dialGRPC(addr string) (fencedstore.Claimer, func(context.Context) error) {
	retry := grpc.WithDefaultServiceConfig(`{"methodConfig": [{"name": [{"service": "grpc.testing.TestService"}], "retryPolicy": {"maxAttempts": 3,
		"initialBackoff": "0.001s", "maxBackoff": "0.001s", "backoffMultiplier": 1, "retryableStatusCodes": ["UNAVAILABLE"]}}]}`)
	fencing := grpcfence.DialOptionsWith(&grpcfence.ClientOptions{RequireAck: func(string) bool { return needsAck() }})
	conn := must(grpc.NewClient(addr, append(fencing, retry, grpc.WithTransportCredentials(insecure.NewCredentials()))...))
	return must(grpcfence.NewClaimer(conn, nil)), func(ctx context.Context) error {
		_, err := pb.NewTestServiceClient(conn).EmptyCall(ctx, &pb.Empty{})
		return err
	}
}

// claimTimeout is well below remote.MaxClaimTime, which a service applies by itself.
const claimTimeout = 30 * time.Second

type lease struct{}

func (lease) Remaining() time.Duration      { return time.Minute }
func (lease) Released() bool                { return false }
func (lease) Stores() []fencedstore.Claimer { return nil }

func call(claimer fencedstore.Claimer, write func(context.Context) error) {
	ctx, cancel := context.WithTimeout(context.Background(), claimTimeout)
	defer cancel()
	fence := func(resource string, id int64) fencedstore.Fence {
		return fencedstore.Fence{Resource: resource, ID: id, Holder: "h:1"}
	}
	old, current := fence(resource, 41), fence(resource, 42)
	report("claim", claimer.Claim(ctx, old))
	report("leased claim", claimer.Claim(fencedstore.WithTenures(ctx, fencedstore.Tenure{Fence: current, Lease: lease{}}), current))
	report("old claim", claimer.Claim(ctx, old))
	report("other holder", claimer.Claim(ctx, fencedstore.Fence{Resource: resource, ID: 42, Holder: "other"}))
	report("huge ID", claimer.Claim(ctx, fence(resource, 101)))
	report("other's resource", claimer.Claim(ctx, fence("forbidden", 1)))
	report("broken store", claimer.Claim(ctx, fence("broken", 1)))
	report("nested write", write(fencedstore.NewContext(fencedstore.NewContext(ctx, fence("night", 7)), current)))
	report("old write", write(fencedstore.NewContext(ctx, old)))
	report("early write", write(fencedstore.NewContext(ctx, fence(resource, 43))))
	report("bare write", write(ctx))
}

func fail(_ fencedstore.Claimer, write func(context.Context) error) {
	for _, holder := range []string{"lost", "late"} {
		report(holder, write(fencedstore.NewContext(context.Background(), fencedstore.Fence{Resource: resource, ID: 1, Holder: holder})))
	}
}

func sendSet(_ fencedstore.Claimer, write func(context.Context) error) {
	var set []fencedstore.Tenure
	for i := range 100 {
		set = append(set, fencedstore.Tenure{Fence: fencedstore.Fence{Resource: fmt.Sprintf("%0100d", i), ID: 1, Holder: "h"}})
	}
	set = append(set, fencedstore.Tenure{Fence: fencedstore.Fence{Resource: resource, ID: 1, Holder: "h"}})
	report("large set", write(fencedstore.WithTenures(context.Background(), set...)))
}

func writeOnce(claimer fencedstore.Claimer, write func(context.Context) error) {
	ctx, cancel := context.WithTimeout(context.Background(), claimTimeout)
	defer cancel()
	f := fencedstore.Fence{Resource: resource, ID: 41, Holder: "h:1"}
	check(claimer.Claim(ctx, f))
	report("write", write(fencedstore.NewContext(ctx, f)))
}

func report(what string, err error) {
	result := fmt.Sprint(err)
	for name, target := range map[string]error{
		"reused": fencedstore.ErrFenceReused, "not claimed": fencedstore.ErrNotClaimed, "no fence": fencedstore.ErrNoFence,
		"invalid": fencedstore.ErrInvalidFence, "forbidden": remote.ErrForbidden, "unknown": fencedstore.ErrUnknownOutcome,
	} {
		if errors.Is(err, target) {
			result = name
		}
	}
	if stale, ok := errors.AsType[*fencedstore.StaleError](err); ok {
		result = fmt.Sprint("stale, newest ", stale.Newest)
	}
	fmt.Printf("%s: %s\n", what, result)
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}
