package s3compat

import (
	"fmt"
	"slices"
	"strings"

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/probe"
)

// Report is what [Open] found out about a store. Print it when a deployment is
// set up.
type Report struct {
	// Bucket and Key name the scratch object that was used.
	Bucket, Key string
	// Checks are the tests that fencing needs, in order. They end at the first failure.
	Checks []Check
	// Features are the tests of optional features, such as the listing that GC needs. A store that
	// fails such a test still fences, so Open succeeds. These tests are skipped with
	// Options.ReadOnly.
	Features []Check
	// Unquoted says that the store matches an ETag only without its quotes; ETags
	// are then sent to it without them.
	Unquoted bool
	// UniqueETag says that two writes of equal bytes had different ETags. Fencing does not depend
	// on that.
	UniqueETag bool
	// Versioned says that the bucket has versioning. Every write then leaves an old object version
	// behind, so add a lifecycle rule that expires noncurrent versions.
	Versioned bool
	// PlainChecksums says that the endpoint is outside AWS. The Store then uses only the checksums
	// that every provider understands.
	PlainChecksums bool
	// Requests is how many requests the probe took.
	Requests int
}

// Check is the result of one test that [Open] has run on the store.
type Check struct {
	// Name states the expected behavior, such as "GC can delete objects".
	Name string
	// OK is false if the test failed; Detail then says why.
	OK bool
	// Detail describes the provider's response, or the error.
	Detail string
}

func newReport(b *bucket.Bucket, found probe.Findings) Report {
	r := Report{
		Bucket: b.Name, Key: found.Key, Unquoted: b.Traits.Unquoted, UniqueETag: found.UniqueETag,
		Versioned: found.Versioned, PlainChecksums: b.Foreign(), Requests: found.Requests,
	}
	for _, c := range found.Checks {
		r.Checks = append(r.Checks, Check(c))
	}
	for _, c := range found.Features {
		r.Features = append(r.Features, Check(c))
	}
	return r
}

// String formats the report in several lines.
func (r Report) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "bucket %q, scratch key %q, %d requests\n", r.Bucket, r.Key, r.Requests)
	for _, c := range slices.Concat(r.Checks, r.Features) {
		verdict := "ok  "
		if !c.OK {
			verdict = "FAIL"
		}
		fmt.Fprintf(&b, "%s %s: %s\n", verdict, c.Name, c.Detail)
	}
	fmt.Fprintf(&b, "ETags sent without quotes: %t, unique per write: %t, versioned bucket: %t, plain checksums: %t\n",
		r.Unquoted, r.UniqueETag, r.Versioned, r.PlainChecksums)
	return b.String()
}
