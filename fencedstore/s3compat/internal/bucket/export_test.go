package bucket

import "github.com/aws/aws-sdk-go-v2/service/s3"

// Tune gives o the checksum settings that the named bucket would get.
func Tune(name string, o *s3.Options) { New(nil, Config{Name: name}).configureChecksums(o) }
