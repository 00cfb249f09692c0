package main

import (
	"context"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/internal/testenv"
)

// wire is an HTTP transport that counts requests and bytes, and can add latency.
type wire struct {
	latency         time.Duration
	next            http.RoundTripper
	requests, bytes atomic.Int64 // bytes is the total size of request and response bodies
}

func (w *wire) RoundTrip(req *http.Request) (*http.Response, error) {
	// The store polls the keys "claim" and "write" in the background. No caller waits for those
	// requests, so do not count them.
	if !strings.HasSuffix(req.URL.Path, "/claim") && !strings.HasSuffix(req.URL.Path, "/write") {
		w.requests.Add(1)
	}
	w.travel()
	resp, err := w.next.RoundTrip(req)
	w.travel()
	if err == nil && req.Method != http.MethodHead {
		w.bytes.Add(max(req.ContentLength, 0) + max(resp.ContentLength, 0))
	}
	return resp, err
}

func (w *wire) travel() {
	if w.latency > 0 {
		time.Sleep(w.latency / 2)
	}
}

func connect(server *testenv.S3, latency time.Duration) (*s3.Client, *wire) {
	w := &wire{latency: latency, next: &http.Transport{MaxIdleConnsPerHost: 64}}
	return s3.New(s3.Options{
		BaseEndpoint: aws.String(server.DirectURL()), Region: "us-east-1", UsePathStyle: true,
		HTTPClient:                 &http.Client{Transport: w},
		RequestChecksumCalculation: aws.RequestChecksumCalculationWhenRequired,
		ResponseChecksumValidation: aws.ResponseChecksumValidationWhenRequired,
		Credentials: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: server.AccessKey, SecretAccessKey: server.SecretKey}, nil
		}),
	}), w
}
