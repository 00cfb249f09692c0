// Package integration_test tests package fencedlock through its public API, on real Redis servers:
// alone, with Sentinel, as a cluster and as a quorum.
package integration_test

import (
	"context"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/internal/testenv"
)

func TestMain(m *testing.M) {
	redis.SetLogger(quiet{}) // it reports every connection that a test refuses
	holderRole.RunIfChild()
	testenv.MainWaiting(m)
}

type quiet struct{}

func (quiet) Printf(context.Context, string, ...any) {}
