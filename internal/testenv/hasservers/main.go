// Hasservers prints "redis" and "postgres", each if tests can get that server without a container.
package main

import (
	"errors"
	"fmt"
	"os"

	"github.com/fenced-go/fenced/internal/testenv"
)

func main() {
	if available(testenv.StartRedis()) {
		_, _ = fmt.Fprintln(os.Stdout, "redis")
	}
	if available(testenv.StartPostgres()) {
		_, _ = fmt.Fprintln(os.Stdout, "postgres")
	}
}

func available(server interface{ Stop() error }, startErr error) bool {
	if startErr == nil {
		_ = server.Stop()
	}
	return !errors.Is(startErr, testenv.ErrUnavailable) // the tests report other errors
}
