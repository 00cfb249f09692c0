// Package object uploads and downloads the values that are too large to keep in a register. Each
// value gets a uniquely named S3 object, and is verified when read.
package object

import (
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/lru"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// MaxParallel bounds the requests that one call has in flight.
const MaxParallel = 16

// Store holds the data of all resources below a prefix. It is safe for concurrent use.
type Store struct {
	bucket   *bucket.Bucket
	layout   register.Layout
	partSize int
	verified *lru.Cache[version, struct{}] // objects whose ETag has changed but whose checksum still matched
}

// New returns a Store that uploads in parts of partSize bytes.
func New(b *bucket.Bucket, layout register.Layout, partSize int) *Store {
	return &Store{bucket: b, layout: layout, partSize: partSize, verified: lru.New[version, struct{}](maxVerified)}
}
