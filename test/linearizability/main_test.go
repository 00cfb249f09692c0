// Package linearizability_test records what callers of the lock and a store see while
// servers fail, and checks these histories with porcupine and the rules of package model.
package linearizability_test

import (
	"testing"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
)

const (
	// patience is the timeout for every wait. It is long because the machine may be busy.
	patience = 2 * time.Minute
	// ttl is short enough to wait for, and long enough for a renewal on a busy machine.
	ttl = 1500 * time.Millisecond
)

func TestMain(m *testing.M) { testenv.Main(m) }
