package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
)

func newS3Client(url, accessKey, secretKey string) *s3.Client {
	return s3.New(s3.Options{
		BaseEndpoint: &url, Region: "us-east-1", UsePathStyle: true,
		Credentials: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: accessKey, SecretAccessKey: secretKey}, nil
		}),
	})
}

func openS3(url, bucket, accessKey, secretKey string, opts *s3compat.Options) *s3compat.Store {
	return must(s3compat.Open(ctx, newS3Client(url, accessKey, secretKey), bucket, opts))
}

// useS3 makes a call of each kind with the fence, and prints their errors by name, as JSON.
func useS3(url, bucket, accessKey, secretKey, fence string) {
	store, f := openS3(url, bucket, accessKey, secretKey, &s3compat.Options{Grace: -1}), must(fencedstore.ParseFence(fence))
	_, listErr := store.List(ctx, f.Resource, "")
	_, gcErr := store.GC(ctx, f)
	check(json.NewEncoder(os.Stdout).Encode(map[string]string{
		"list": fmt.Sprint(listErr), "gc": fmt.Sprint(gcErr), "claim": fmt.Sprint(store.Claim(ctx, f)),
		"put": fmt.Sprint(store.Put(ctx, f, "released", strings.NewReader("v"), nil)),
	}))
}

// register says how to get a register of some version.
type register struct {
	entries int
	dropped int // objects to put and delete
	opts    *s3compat.Options
}

var registers = map[string]register{"1": {entries: 3}, "2": {entries: 6500}}

// writeS3 leaves a register of each version. All have an inline value and a large one.
func writeS3(url, bucket, accessKey, secretKey string) {
	opts := &s3compat.PutOptions{ContentType: "text/plain", Metadata: map[string]string{"by": "released"}}
	for version, r := range registers {
		store := openS3(url, bucket, accessKey, secretKey, r.opts)
		f := claim(store, version, resource+version)
		check(store.Put(ctx, f, "inline", strings.NewReader("value"), opts))
		check(store.Put(ctx, f, "large", strings.NewReader(strings.Repeat("value", 20_000)), opts))
		check(store.Update(ctx, f, func(b *s3compat.Batch) error {
			for i := range r.entries {
				key := "entry/" + strconv.Itoa(i)
				check(b.Put(ctx, key, strings.NewReader(key), nil))
			}
			for i := range r.dropped {
				key := "dropped/" + strconv.Itoa(i)
				check(b.Put(ctx, key, strings.NewReader(key+strings.Repeat(" ", s3compat.DefaultInlineLimit)), nil))
			}
			return nil
		}))
		if r.dropped > 0 {
			check(store.Update(ctx, f, func(b *s3compat.Batch) error {
				for i := range r.dropped {
					check(b.Delete("dropped/" + strconv.Itoa(i)))
				}
				return nil
			}))
		}
	}
}
