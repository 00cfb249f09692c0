package bucket

import "github.com/aws/aws-sdk-go-v2/service/s3"

// Tune does to the options of a call what a Bucket of that name does.
func Tune(name string, o *s3.Options) { New(nil, Config{Name: name}).configureChecksums(o) }
