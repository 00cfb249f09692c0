// Hasservers exits with 0 if tests can get a Redis and a Postgres without containers.
package main

import (
	"errors"
	"log"

	"github.com/fenced-go/fenced/internal/testenv"
)

func main() {
	if err := errors.Join(stop(testenv.StartRedis()), stop(testenv.StartPostgres())); errors.Is(err, testenv.ErrUnavailable) {
		log.Fatal(err) // the tests report other errors
	}
}

func stop(server interface{ Stop() error }, startErr error) error {
	if startErr != nil {
		return startErr
	}
	return server.Stop()
}
