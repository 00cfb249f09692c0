module github.com/fenced-go/fenced/contrib/otelfence

go 1.26.0

// Minimum versions: raising one raises it for every importer. See docs/internals/dependencies.md.
require (
	github.com/fenced-go/fenced v0.0.0-20270105214058-48d1cd6c30a8
	github.com/redis/go-redis/v9 v9.14.1
	go.opentelemetry.io/otel v1.20.0
	go.opentelemetry.io/otel/metric v1.20.0
	go.opentelemetry.io/otel/sdk v1.20.0
	go.opentelemetry.io/otel/sdk/metric v1.20.0
	go.opentelemetry.io/otel/trace v1.20.0
)

require (
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	github.com/dgryski/go-rendezvous v0.0.0-20200823014737-9f7001d12a5f // indirect
	github.com/go-logr/logr v1.3.0 // indirect
	github.com/go-logr/stdr v1.2.2 // indirect
	golang.org/x/sys v0.47.0 // indirect
)

// Importers ignore this, and get the version above. contrib/pin.sh sets it.
replace github.com/fenced-go/fenced => ../..
