package bucket

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
)

// Errors for malformed listings. A listing fails rather than silently omit objects.
var (
	errSamePage  = errors.New("s3compat: the store lists the same page again and again")
	errNoMarker  = errors.New("s3compat: the store says that a listing goes on, but not where")
	errNoListing = errors.New("s3compat: the store's answer is not a listing")
)

// Listed describes one object in a ListObjectsV2 response.
type Listed struct {
	Key      string
	Size     int64
	Modified *time.Time // nil if the listing omits it
}

// ListObjects returns the objects whose keys begin with prefix.
func (b *Bucket) ListObjects(ctx context.Context, prefix string) (objects []Listed, err error) {
	err = b.list(ctx, &s3.ListObjectsV2Input{Bucket: &b.Name, Prefix: &prefix}, func(page *s3.ListObjectsV2Output) {
		for _, o := range page.Contents {
			if key := aws.ToString(o.Key); strings.HasPrefix(key, prefix) {
				objects = append(objects, Listed{key, aws.ToInt64(o.Size), o.LastModified})
			}
		}
	})
	return objects, err
}

// ListFolders returns the folders whose keys begin with prefix, each with a slash at its end.
func (b *Bucket) ListFolders(ctx context.Context, prefix string) (folders []string, err error) {
	err = b.list(ctx, &s3.ListObjectsV2Input{Bucket: &b.Name, Prefix: &prefix, Delimiter: aws.String("/")}, func(page *s3.ListObjectsV2Output) {
		for _, p := range page.CommonPrefixes {
			folders = append(folders, aws.ToString(p.Prefix))
		}
	})
	return folders, err
}

func (b *Bucket) list(ctx context.Context, in *s3.ListObjectsV2Input, visit func(*s3.ListObjectsV2Output)) error {
	for pages := s3.NewListObjectsV2Paginator(&lister{b: b}, in); pages.HasMorePages(); {
		page, err := pages.NextPage(ctx)
		if err != nil {
			return err
		}
		visit(page)
	}
	return nil
}

// ListedUpload is a multipart upload that has not ended.
type ListedUpload struct {
	Upload
	Initiated *time.Time // nil if the listing omits it
}

// ListUploads returns the multipart uploads whose keys begin with prefix.
func (b *Bucket) ListUploads(ctx context.Context, prefix string) (uploads []ListedUpload, err error) {
	in := &s3.ListMultipartUploadsInput{Bucket: &b.Name, Prefix: &prefix}
	for pages := s3.NewListMultipartUploadsPaginator(&lister{b: b}, in); pages.HasMorePages(); {
		page, err := pages.NextPage(ctx)
		if IsAbsent(err) {
			break // some stores answer 404 if there are no uploads
		}
		if err != nil {
			return nil, err
		}
		for _, u := range page.Uploads {
			uploads = append(uploads, ListedUpload{Upload{aws.ToString(u.Key), aws.ToString(u.UploadId)}, u.Initiated})
		}
	}
	return uploads, nil
}

// lister is the client that we give to the SDK's paginators. It retries each page, and fails if the
// pages loop.
type lister struct {
	b           *Bucket
	seenMarkers map[[2]string]bool // the next-page markers of all pages so far
}

// ListObjectsV2 implements [s3.ListObjectsV2APIClient].
func (l *lister) ListObjectsV2(ctx context.Context, in *s3.ListObjectsV2Input, _ ...func(*s3.Options)) (*s3.ListObjectsV2Output, error) {
	page, err := sendWithRetry(ctx, l.b, l.b.api.ListObjectsV2, in)
	if err != nil {
		return nil, err
	}
	if page.Name == nil && page.IsTruncated == nil && len(page.Contents)+len(page.CommonPrefixes) == 0 {
		return nil, errNoListing
	}
	if aws.ToString(page.NextContinuationToken) != "" {
		page.IsTruncated = aws.Bool(true)
	}
	return page, l.checkMarker(page.IsTruncated, page.NextContinuationToken, nil)
}

// ListMultipartUploads implements [s3.ListMultipartUploadsAPIClient].
func (l *lister) ListMultipartUploads(ctx context.Context, in *s3.ListMultipartUploadsInput, _ ...func(*s3.Options)) (*s3.ListMultipartUploadsOutput, error) {
	page, err := sendWithRetry(ctx, l.b, l.b.api.ListMultipartUploads, in)
	if err != nil {
		return nil, err
	}
	if page.Bucket == nil && page.IsTruncated == nil && len(page.Uploads) == 0 {
		return nil, errNoListing
	}
	return page, l.checkMarker(page.IsTruncated, page.NextKeyMarker, page.NextUploadIdMarker)
}

// checkMarker returns an error if a truncated page's next-page marker is missing or was seen
// before.
func (l *lister) checkMarker(truncated *bool, key, id *string) error {
	if !aws.ToBool(truncated) {
		return nil
	}
	marker := [2]string{aws.ToString(key), aws.ToString(id)}
	switch {
	case marker[0] == "":
		return errNoMarker
	case l.seenMarkers[marker]:
		return errSamePage
	case l.seenMarkers == nil:
		l.seenMarkers = map[[2]string]bool{}
	}
	l.seenMarkers[marker] = true
	return nil
}
