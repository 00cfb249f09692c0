//go:build v4

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
)

func init() {
	later["s3-publish"] = writeUnfinished
	later["s3-doubt"] = writeDoubt
	later["used-ticket"] = writeUsedTicket
}

// stallingClient stops a Publish for ever, in the state that its key names.
type stallingClient struct {
	*s3.Client

	stalled chan struct{}
	aborted bool
}

func (c *stallingClient) stall() {
	c.stalled <- struct{}{}
	select {}
}

func (c *stallingClient) UploadPart(ctx context.Context, in *s3.UploadPartInput, opts ...func(*s3.Options)) (*s3.UploadPartOutput, error) {
	if *in.Key == "announced" {
		c.stall()
	}
	return c.Client.UploadPart(ctx, in, opts...)
}

func (c *stallingClient) CompleteMultipartUpload(ctx context.Context, in *s3.CompleteMultipartUploadInput, opts ...func(*s3.Options)) (*s3.CompleteMultipartUploadOutput, error) {
	switch *in.Key {
	case "committed":
		c.stall()
	case "completed":
		must(c.Client.CompleteMultipartUpload(ctx, in, opts...))
		c.stall()
	case "aborted":
		if c.aborted { // the first completion has set the record's until
			c.stall()
		}
		must(c.AbortMultipartUpload(ctx, &s3.AbortMultipartUploadInput{Bucket: in.Bucket, Key: in.Key, UploadId: in.UploadId}))
		c.aborted = true
	}
	return c.Client.CompleteMultipartUpload(ctx, in, opts...)
}

// writeUnfinished leaves a Publish of "new" over "old" in each state. The state is the name of
// the resource, and the key of the object.
func writeUnfinished(args []string) {
	store := openS3(args[0], args[1], args[2], args[3], nil)
	client := &stallingClient{Client: newS3Client(args[0], args[2], args[3]), stalled: make(chan struct{})}
	stalling := must(s3compat.Open(ctx, client, args[1], nil))
	for _, state := range []string{"announced", "committed", "completed", "aborted"} {
		f := claimID(store, state, 100)
		putEntries(store, f)
		check(store.Publish(ctx, f, state, strings.NewReader("old"), nil))
		go func() {
			err := stalling.Publish(ctx, f, state, strings.NewReader("new"), nil)
			panic(fmt.Sprint("the write of ", state, " has ended: ", err))
		}()
		<-client.stalled
	}
}

// putEntries gives a resource enough entries for a tree of pages.
func putEntries(store *s3compat.Store, f fencedstore.Fence) {
	check(store.Update(ctx, f, func(b *s3compat.Batch) error {
		for i := range 500 {
			check(b.Put(ctx, fmt.Sprint("entry/", i), strings.NewReader("inline"), nil))
		}
		return nil
	}))
}

// writeDoubt restores the object of the value "lost" after a repair has removed its key. Only the
// register's field doubt tells it from garbage.
func writeDoubt(args []string) {
	client, bucket := newS3Client(args[0], args[2], args[3]), &args[1]
	store := must(s3compat.Open(ctx, client, *bucket, nil))
	f := claimID(store, "doubt", 100)
	check(store.Put(ctx, f, "lost", strings.NewReader(strings.Repeat("value", 20_000)), nil))

	key := must(client.ListObjectsV2(ctx, &s3.ListObjectsV2Input{Bucket: bucket, Prefix: new("fenced/doubt/d/")})).Contents[0].Key
	backup := must(client.GetObject(ctx, &s3.GetObjectInput{Bucket: bucket, Key: key}))
	data := must(io.ReadAll(backup.Body))
	must(client.DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: bucket, Key: key}))
	must(store.Repair(ctx, f))
	must(client.PutObject(ctx, &s3.PutObjectInput{Bucket: bucket, Key: key, Body: bytes.NewReader(data), Metadata: backup.Metadata}))
}

// writeUsedTicket hands the lock r over at a quorum. The first node misses the receiver, and keeps the ticket.
func writeUsedTicket(args []string) {
	var nodes []redis.UniversalClient
	for addr := range strings.SplitSeq(args[0], ",") {
		nodes = append(nodes, redis.NewClient(&redis.Options{Addr: addr}))
	}
	sent := must(must(newLocker(args[0])).Acquire(ctx, "r", nil))
	senderValue := awaitNewLock(nodes, "")
	ticket := must(sent.HandOver(ctx, time.Hour))
	awaitNewLock(nodes, senderValue)

	refuse := func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("the node is cut off") }
	nodes[0] = redis.NewClient(&redis.Options{Addr: strings.Split(args[0], ",")[0], Dialer: refuse})
	receiver := must(fencedlock.NewQuorum(nodes, &fencedlock.Options{TTL: time.Hour, NodesPersist: true}))
	received := must(receiver.Accept(ctx, ticket, nil))
	fences["receiver"] = received.Fence()
	check(received.Release(ctx))
}

// awaitNewLock waits until each node has the lock r with another value than old, and returns a value.
func awaitNewLock(nodes []redis.UniversalClient, old string) (value string) {
	deadline, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for _, node := range nodes {
		for {
			value = node.Get(deadline, "fenced:{r}:lock").Val()
			if value != "" && value != old {
				break
			}
			check(deadline.Err())
			time.Sleep(time.Millisecond)
		}
	}
	return value
}
