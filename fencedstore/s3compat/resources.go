package s3compat

import (
	"context"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/guard"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/parallel"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// Resources returns the names of the resources that begin with prefix and were ever claimed
// here, sorted. It takes one request for each, 16 at once, besides the listing.
func (s *Store) Resources(ctx context.Context, prefix string) ([]string, error) {
	root := s.opts.Prefix + "/"
	in := &s3.ListObjectsV2Input{Prefix: aws.String(root + register.SegmentPrefix(prefix)), Delimiter: aws.String("/")}
	if s.directoryBucket() {
		in.Prefix = &root // it lists only prefixes that end in a slash
	}
	var names []string
	err := pkg.CheckContext(ctx)
	if err == nil {
		err = s.listObjects(ctx, in, func(page *s3.ListObjectsV2Output) error {
			found := make([]string, len(page.CommonPrefixes))
			err := parallel.Each(ctx, len(found), maxParallel, func(i int) (err error) {
				found[i], err = s.resourceIn(ctx, aws.ToString(page.CommonPrefixes[i].Prefix))
				return err
			})
			names = append(names, slices.DeleteFunc(found, func(name string) bool { return name == "" || !strings.HasPrefix(name, prefix) })...)
			return err
		})
		err = guard.WithCause(ctx, err)
	}
	if err != nil {
		return nil, s.fail("resources", root, fencedstore.Fence{}, err)
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// resourceIn returns the resource that is kept in a folder. It is empty for other folders,
// such as that of a Store with a longer prefix.
func (s *Store) resourceIn(ctx context.Context, folder string) (string, error) {
	name, ok := register.Unescape(strings.TrimSuffix(strings.TrimPrefix(folder, s.opts.Prefix+"/"), "/"))
	if ok {
		_, err := s.head(ctx, folder+registerName)
		if isAbsentHead(err) {
			return "", nil
		}
		return name, err
	}
	var st state // a long name is cut in the folder's, and whole in the register
	err := s.repeat(ctx, 0, func(ctx context.Context) (err error) {
		st, err = s.readKey(ctx, folder+registerName)
		return err
	})
	if st.reg == nil {
		return "", err
	}
	name, _ = register.Unescape(st.reg.Resource)
	return name, nil
}
