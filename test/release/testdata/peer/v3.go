package main

import (
	"net/http"
	"os"

	"google.golang.org/grpc"

	"github.com/fenced-go/fenced/contrib/grpcfence"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
)

func init() {
	if os.Args[1] != "ack" {
		return
	}
	newHTTPClient = func(client *http.Client, origins ...string) (*http.Client, error) {
		return httpfence.NewClientWith(client, &httpfence.ClientOptions{RequireAck: true}, origins...)
	}
	grpcDialOptions = func() []grpc.DialOption {
		return grpcfence.DialOptionsWith(&grpcfence.ClientOptions{RequireAck: func(string) bool { return true }})
	}
}
