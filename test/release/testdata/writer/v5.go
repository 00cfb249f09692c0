//go:build v5

package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
)

func init() {
	later["s3-withdrawn"] = writeWithdrawn
	later["claim-withdrawn-s3"] = claimWithdrawn
	later["protect-mysql"] = protectMySQL
	later["unprotect-mysql"] = unprotectMySQL
	later["exec-mysql"] = execMySQL
}

// withdrawingClient has the store refuse the completion of the key "index", and stops for ever before the abort.
type withdrawingClient struct {
	*s3.Client

	stalled chan struct{}
}

func (c withdrawingClient) CompleteMultipartUpload(ctx context.Context, in *s3.CompleteMultipartUploadInput, opts ...func(*s3.Options)) (*s3.CompleteMultipartUploadOutput, error) {
	if *in.Key == "index" {
		missing := types.CompletedPart{PartNumber: new(int32(2)), ETag: new(`"missing"`)}
		in.MultipartUpload = &types.CompletedMultipartUpload{Parts: []types.CompletedPart{missing}}
	}
	return c.Client.CompleteMultipartUpload(ctx, in, opts...)
}

func (c withdrawingClient) AbortMultipartUpload(ctx context.Context, in *s3.AbortMultipartUploadInput, opts ...func(*s3.Options)) (*s3.AbortMultipartUploadOutput, error) {
	if *in.Key == "index" {
		close(c.stalled)
		select {}
	}
	return c.Client.AbortMultipartUpload(ctx, in, opts...)
}

// writeWithdrawn leaves a withdrawn Publish of the resource and key "index", whose upload is still open.
func writeWithdrawn(args []string) {
	store := openS3(args[0], args[1], args[2], args[3], nil)
	f := claimID(store, "index", 100)
	putEntries(store, f)
	check(store.Publish(ctx, f, "index", strings.NewReader("old"), nil))

	client := withdrawingClient{newS3Client(args[0], args[2], args[3]), make(chan struct{})}
	withdrawing := must(s3compat.Open(ctx, client, args[1], nil))
	go func() {
		err := withdrawing.Publish(ctx, f, "index", strings.NewReader("new"), nil)
		panic(fmt.Sprint("the write has ended: ", err))
	}()
	<-client.stalled
}

// abortOnlyClient panics at a completion of the key "index".
type abortOnlyClient struct{ *s3.Client }

func (c abortOnlyClient) CompleteMultipartUpload(ctx context.Context, in *s3.CompleteMultipartUploadInput, opts ...func(*s3.Options)) (*s3.CompleteMultipartUploadOutput, error) {
	if *in.Key == "index" {
		panic("the claim completes a withdrawn upload")
	}
	return c.Client.CompleteMultipartUpload(ctx, in, opts...)
}

// claimWithdrawn claims the resource "index", whose Publish was withdrawn.
func claimWithdrawn(args []string) {
	client := abortOnlyClient{newS3Client(args[0], args[2], args[3])}
	claimID(must(s3compat.Open(ctx, client, args[1], nil)), "index", 100)
}

func openMySQL(dsn string) *sql.DB { return must(mysql.OpenSQL("mysql", dsn, nil)) }

// protectMySQL gives the table stock to the resource prefix+"7", and each row of orders to prefix and its id.
func protectMySQL(args []string) {
	db := openMySQL(args[0])
	prefix := args[1]
	check(mysql.Protect(ctx, db, "stock", prefix+"7"))
	check(mysql.ProtectBy(ctx, db, "orders", "id", prefix))
}

// unprotectMySQL undoes protectMySQL.
func unprotectMySQL(args []string) {
	db := openMySQL(args[0])
	check(mysql.Unprotect(ctx, db, "stock"))
	check(mysql.Unprotect(ctx, db, "orders"))
}

// execMySQL runs statements under a fence, or without one if its text is empty. It prints
// "accepted" or "refused" for each, on one line.
func execMySQL(args []string) {
	db := openMySQL(args[0])
	ctx := ctx
	if args[1] != "" {
		ctx = fencedstore.NewContext(ctx, must(fencedstore.ParseFence(args[1])))
	}
	var outcomes []string
	for _, statement := range args[2:] {
		_, err := db.ExecContext(ctx, statement)
		if errors.Is(err, fencedstore.ErrNoFence) {
			outcomes = append(outcomes, "refused")
			continue
		}
		check(err)
		outcomes = append(outcomes, "accepted")
	}
	fmt.Println(strings.Join(outcomes, " "))
}
