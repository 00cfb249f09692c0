// Service stands for a program that is about to import fenced. Its OpenTelemetry is old, to show a
// needless raise.
package main

import (
	"fmt"

	"github.com/redis/go-redis/v9"
	"go.opentelemetry.io/otel"
)

func main() { fmt.Println(redis.Version(), otel.Version()) }
