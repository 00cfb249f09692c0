package faults_test

import (
	"log"
	"os"
	"testing"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
)

// patience is the timeout for every wait. It is long because the machine may be busy.
const patience = 2 * time.Minute

func TestMain(m *testing.M) {
	faultWorkerRole.RunIfChild()
	testenv.Main(withBuildDir{m})
}

type withBuildDir struct{ tests *testing.M }

func (w withBuildDir) Run() int {
	dir, err := os.MkdirTemp("", "fenced-faults-")
	if err != nil {
		log.Print(err)
		return 1
	}
	defer func() { _ = os.RemoveAll(dir) }()
	buildDir = dir
	return w.tests.Run()
}
