//go:build v16

package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/migrations/migrate"
)

func init() {
	later["schema-10"] = writeSchema10
	later["s3-tagged"] = writeTagged
}

// writeSchema10 leaves a table on trial, with the order 51 and the warning about that order.
func writeSchema10(args []string) {
	pool := must(pgxpool.New(ctx, args[0]))
	must(migrate.Up(ctx, stdlib.OpenDBFromPool(pool)))
	must(pool.Exec(ctx, "CREATE TABLE orders (id bigint GENERATED ALWAYS AS IDENTITY (START 51))"))
	check(postgres.Protect(ctx, pool, "orders", "orders", &postgres.ProtectOptions{WarnOnly: true}))
	must(pool.Exec(ctx, "INSERT INTO orders DEFAULT VALUES"))
}

// classClient remembers the storage class of the last upload.
type classClient struct {
	*stallingClient

	class types.StorageClass
}

func (c *classClient) CreateMultipartUpload(ctx context.Context, in *s3.CreateMultipartUploadInput, opts ...func(*s3.Options)) (*s3.CreateMultipartUploadOutput, error) {
	c.class = in.StorageClass
	return c.Client.CreateMultipartUpload(ctx, in, opts...)
}

// writeTagged leaves a committed Publish with a storage class and tags, whose upload is still open.
func writeTagged(args []string) {
	const key = "committed"
	client := &classClient{stallingClient: &stallingClient{Client: newS3Client(args[0], args[2], args[3]), stalled: make(chan struct{})}}
	store := must(s3compat.Open(ctx, client, args[1], nil))
	f := claimID(store, key, 100)
	putEntries(store, f)
	opts := &s3compat.PublishOptions{StorageClass: types.StorageClassStandardIa, Tagging: new("keep=7y")}
	go func() {
		err := store.Publish(ctx, f, key, strings.NewReader("new"), opts)
		panic(fmt.Sprint("the write has ended: ", err))
	}()
	<-client.stalled
	if client.class != opts.StorageClass {
		panic("the upload has the class " + client.class)
	}
}
