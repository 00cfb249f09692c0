// Package integration_test tests package fencedlock through its public API, on real Redis servers:
// alone, with Sentinel, as a cluster and as a quorum.
package integration_test

import (
	"testing"

	"github.com/redis/go-redis/v9/logging"

	"github.com/fenced-go/fenced/internal/testenv"
)

func TestMain(m *testing.M) {
	logging.Disable() // go-redis logs every connection that a test refuses
	holderRole.RunIfChild()
	testenv.MainWaiting(m)
}
