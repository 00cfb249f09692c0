package faults_test

import (
	"os"
	"testing"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
)

// patience bounds every wait: long, because the machine may be busy.
const patience = 2 * time.Minute

func TestMain(m *testing.M) {
	if spec := os.Getenv(faultWorkerEnv); spec != "" {
		runFaultWorker(spec)
		return
	}
	testenv.Main(m)
}
