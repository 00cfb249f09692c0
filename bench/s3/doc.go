// Command s3 measures the cost of fencing S3 objects. It runs against a local versitygw server,
// which checks signatures and stores objects in files.
//
// For values of 100 bytes, the variants are:
//
//	get         GetObject
//	put         PutObject
//	cas         PutObject with If-Match, as large as the store's metadata object
//	fenced_get  Store.Get
//	fenced_put  Store.Put
//	claim       Store.Claim with a new fence
//
// For 1 MiB and 32 MiB, they are:
//
//	put         PutObject in one request; the baseline for 1 MiB
//	multipart   an upload in parts of 8 MiB; the baseline for 32 MiB
//	fenced_put  Store.Put, which uploads 1 MiB at once and 32 MiB in parts
//
// The command also counts the HTTP requests of each fenced operation.
//
// Store.Publish is compared with a plain PutObject of 4 KiB and of 32 MiB. ONLY=publish runs only
// that comparison.
//
// Another benchmark counts the bytes transferred per call, for values of 10 KiB in resources of 100
// to 100,000 keys. The last two add 20 ms to each round trip. One compares 32 writers of one
// resource with plain PUTs, and the other times claims against a holder that writes in a loop.
package main
