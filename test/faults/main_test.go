package faults_test

import (
	"testing"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
)

// patience bounds every wait: long, because the machine may be busy.
const patience = 2 * time.Minute

func TestMain(m *testing.M) {
	faultWorkerRole.RunIfChild()
	testenv.Main(m)
}
