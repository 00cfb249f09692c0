package main

import (
	"context"
	"strconv"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore/s3compat"
)

// writeS3 leaves a register of each version. Both have an inline value and a large one.
func writeS3(url, bucket, accessKey, secretKey string) {
	store := must(s3compat.Open(ctx, s3.New(s3.Options{
		BaseEndpoint: &url, Region: "us-east-1", UsePathStyle: true,
		Credentials: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: accessKey, SecretAccessKey: secretKey}, nil
		}),
	}), bucket, nil))
	opts := &s3compat.PutOptions{ContentType: "text/plain", Metadata: map[string]string{"by": "released"}}
	for version, entries := range map[string]int{"1": 3, "2": 6500} {
		f := claim(store, version, resource+version)
		check(store.Put(ctx, f, "inline", strings.NewReader("value"), opts))
		check(store.Put(ctx, f, "large", strings.NewReader(strings.Repeat("value", 20_000)), opts))
		check(store.Update(ctx, f, func(b *s3compat.Batch) error {
			for i := range entries {
				key := "entry/" + strconv.Itoa(i)
				check(b.Put(ctx, key, strings.NewReader(key), nil))
			}
			return nil
		}))
	}
}
