package s3compat

import (
	"strconv"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// folder is where a resource is kept, below the prefix, with a slash at its
// end.
func (s *Store) folder(resource string) string {
	return s.opts.Prefix + "/" + register.Segment(resource) + "/"
}

// registerName is the name of a register in its folder.
const registerName = "register"

func (s *Store) registerKey(resource string) string { return s.folder(resource) + registerName }

// fenceMetadata is the metadata of an object that f writes.
func fenceMetadata(f fencedstore.Fence) map[string]string {
	return map[string]string{metaFence: strconv.FormatInt(f.ID, 10)}
}

func validateKey(key string) error {
	if fault := register.KeyFault(key); fault != "" {
		return &InvalidKeyError{Reason: fault}
	}
	return nil
}
