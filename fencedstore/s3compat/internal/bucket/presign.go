package bucket

import (
	"context"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/aws/aws-sdk-go-v2/service/s3"
)

// Signer presigns a request. Callers pass PresignPutObject or PresignGetObject of an
// *s3.PresignClient.
type Signer[In any] func(context.Context, In, ...func(*s3.PresignOptions)) (*v4.PresignedHTTPRequest, error)

// PresignPut signs a request that creates o, and cannot overwrite it.
func (b *Bucket) PresignPut(ctx context.Context, sign Signer[*s3.PutObjectInput], o Object, expires time.Duration) (*v4.PresignedHTTPRequest, error) {
	in := b.newInput(o)
	b.setCondition(in, "")
	return sign(ctx, in, b.presignOptions(expires))
}

// PresignGet returns a presigned URL that downloads o. The response uses o.ContentType and the
// given Content-Disposition.
func (b *Bucket) PresignGet(ctx context.Context, sign Signer[*s3.GetObjectInput], o Object, disposition string, expires time.Duration) (string, error) {
	req, err := sign(ctx, &s3.GetObjectInput{
		Bucket: &b.Name, Key: &o.Key, ResponseContentType: optional(o.ContentType), ResponseContentDisposition: &disposition,
	}, b.presignOptions(expires), s3.WithPresignClientFromClientOptions(func(o *s3.Options) {
		// Do not ask for a checksum: a browser would not send the header for that.
		o.ResponseChecksumValidation = aws.ResponseChecksumValidationWhenRequired
	}))
	if err != nil {
		return "", err
	}
	return req.URL, nil
}

func (b *Bucket) presignOptions(expires time.Duration) func(*s3.PresignOptions) {
	return func(o *s3.PresignOptions) {
		o.Expires = expires
		o.ClientOptions = append(o.ClientOptions, b.configureChecksums)
	}
}
