package s3compat

import (
	"context"
	"errors"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
)

var errSamePage = errors.New("s3compat: the store lists the same page again and again")

// listObjects calls fn with each page of a listing of the bucket.
func (s *Store) listObjects(ctx context.Context, in *s3.ListObjectsV2Input, fn func(*s3.ListObjectsV2Output) error) error {
	in.Bucket = &s.bucket
	for {
		var page *s3.ListObjectsV2Output
		err := s.repeat(ctx, 0, func(ctx context.Context) (err error) {
			page, err = s.api.ListObjectsV2(ctx, in, s.tune, noRetries)
			return err
		})
		if err == nil {
			err = fn(page)
		}
		if err != nil {
			return err
		}
		next := aws.ToString(page.NextContinuationToken)
		if !aws.ToBool(page.IsTruncated) || next == "" {
			return nil
		}
		if next == aws.ToString(in.ContinuationToken) {
			return errSamePage
		}
		in.ContinuationToken = page.NextContinuationToken
	}
}
