package testenv_test

import (
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
)

func TestMain(m *testing.M) {
	adderRole.RunIfChild()
	testenv.Main(m)
}
