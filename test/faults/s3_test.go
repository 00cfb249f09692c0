package faults_test

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	sdk "github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/test/faults"
)

type s3Setup struct{ URL, Bucket, AccessKey, SecretKey string }

func (s s3Setup) client() *s3.Client {
	return s3.New(s3.Options{
		BaseEndpoint: sdk.String(s.URL),
		Region:       "us-east-1",
		UsePathStyle: true,
		Credentials: sdk.CredentialsProviderFunc(func(context.Context) (sdk.Credentials, error) {
			return sdk.Credentials{AccessKeyID: s.AccessKey, SecretAccessKey: s.SecretKey}, nil
		}),
	})
}

// s3Register stores values in S3. There is no journal, so faults.Chain reconstructs the accepted
// writes from the last value.
type s3Register struct {
	*s3compat.Store
}

const s3Key = "value"

func newS3Register(ctx context.Context, setup s3Setup) (register, error) {
	s, err := s3compat.Open(ctx, setup.client(), setup.Bucket, &s3compat.Options{
		InlineLimit: s3Inline, AttemptTimeout: time.Second, SettleTimeout: 3 * time.Second,
	})
	return s3Register{s}, err
}

// s3Inline is the store's InlineLimit. A third of the values are padded beyond it, so that they are
// stored as separate objects.
const s3Inline = 256

func (s s3Register) claimer() fencedstore.Claimer { return s.Store }

func (s s3Register) read(ctx context.Context, f fencedstore.Fence) (string, error) {
	return s3Value(ctx, s.Store, f.Resource)
}

// s3Value returns the stored value of resource, without the padding that write may have added.
func s3Value(ctx context.Context, s *s3compat.Store, resource string) (string, error) {
	o, err := s.Get(ctx, resource, s3Key, nil)
	if errors.Is(err, fencedstore.ErrNotFound) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	b, err := io.ReadAll(o.Body)
	return strings.TrimSpace(string(b)), errors.Join(err, o.Body.Close())
}

func (s s3Register) write(ctx context.Context, f fencedstore.Fence, o *faults.Op) error {
	value := o.Value
	if rand.IntN(3) == 0 {
		value += strings.Repeat(" ", s3Inline)
	}
	return s.Put(ctx, f, s3Key, strings.NewReader(value), nil)
}

// chains reconstructs the writes that S3 has accepted, working back from each resource's last
// value.
func chains(t *testing.T, setup s3Setup, ops []*faults.Op, resources []string) faults.Account {
	t.Helper()
	s, err := s3compat.Open(t.Context(), setup.client(), setup.Bucket, nil)
	if err != nil {
		t.Fatal(err)
	}
	account := faults.Account{}
	for _, resource := range resources {
		last, err := s3Value(t.Context(), s, resource)
		if err != nil {
			t.Fatal(err)
		}
		if account[resource], err = faults.Chain(ops, resource, last); err != nil {
			t.Error(err)
		}
	}
	return account
}
