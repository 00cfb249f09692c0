module github.com/fenced-go/fenced/contrib/otelfence

go 1.27.0

// Minimum versions: raising one raises it for every importer. See docs/internals/dependencies.md.
require (
	github.com/fenced-go/fenced v0.0.0-20270109031131-a6b5e4d09f87
	github.com/redis/go-redis/v9 v9.24.1
	go.opentelemetry.io/otel v1.48.0
	go.opentelemetry.io/otel/metric v1.48.0
	go.opentelemetry.io/otel/sdk v1.48.0
	go.opentelemetry.io/otel/sdk/metric v1.48.0
	go.opentelemetry.io/otel/trace v1.48.0
)

require (
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	github.com/go-logr/logr v1.4.4 // indirect
	github.com/go-logr/stdr v1.2.2 // indirect
	github.com/google/uuid v1.6.0 // indirect
	go.opentelemetry.io/auto/sdk v1.2.2 // indirect
	go.opentelemetry.io/otel/log v1.48.0 // indirect
	go.uber.org/atomic v1.12.0 // indirect
	golang.org/x/sys v0.51.0 // indirect
)

// Importers ignore this, and get the version above. contrib/pin.sh sets it.
replace github.com/fenced-go/fenced => ../..
