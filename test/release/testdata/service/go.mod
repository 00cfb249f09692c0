module example.com/service

go 1.27.0

require (
	github.com/redis/go-redis/v9 v9.24.1
	go.opentelemetry.io/otel v1.30.0
	golang.org/x/sys v0.51.0
)
