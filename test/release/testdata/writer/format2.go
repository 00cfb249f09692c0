//go:build v2 && !v21

package main

import "github.com/fenced-go/fenced/fencedstore/s3compat"

// These releases write S3 registers of format 2 only on request.
func init() {
	registers["2"] = register{entries: 6500, opts: &s3compat.Options{MaxVersion: 2}}
}
