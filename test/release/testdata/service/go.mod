module example.com/service

go 1.26.0

require (
	github.com/redis/go-redis/v9 v9.14.1
	go.opentelemetry.io/otel v1.30.0
)
