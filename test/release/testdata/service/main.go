// Service stands for a program with older dependencies that is about to import fenced.
package main

import (
	"fmt"

	"github.com/redis/go-redis/v9"
	"go.opentelemetry.io/otel"
)

func main() { fmt.Println(redis.Version(), otel.Version()) }
