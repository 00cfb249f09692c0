package testenv_test

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
)

// adderRole is a child process that adds summand to each number it receives, and fails on a
// negative number.
var adderRole = testenv.Role[int]{Name: "adder", Run: func(t *testing.T, summand int, parent *testenv.Parent) {
	t.Helper()
	_, _ = fmt.Fprintln(os.Stdout, "this is no message")
	var n int
	for parent.Receive(&n) {
		if n < 0 {
			t.Fatal("a negative number")
		}
		parent.Send(n + summand)
	}
}}

func TestChildAnswersUntilItsInputIsClosed(t *testing.T) {
	t.Parallel()
	child := adderRole.Start(t, 10)
	child.Send(t, 1)
	child.CloseInput()
	var sum int
	child.Receive(t, &sum)
	if sum != 11 {
		t.Errorf("got %d, want 11", sum)
	}
	if err := child.Wait(t, soon); err != nil {
		t.Error(err)
	}
}

func TestFailedChildExitsWithAnErrorAndItsReason(t *testing.T) {
	t.Parallel()
	child := adderRole.Start(t, 10)
	child.Send(t, -1)
	if err := child.TryReceive(new(int)); !errors.Is(err, io.EOF) {
		t.Errorf("got %v, want EOF", err)
	}
	if code := child.ExitCode(); code != 1 || !strings.Contains(child.Output(), "a negative number") {
		t.Errorf("got exit code %d, want 1 and the reason", code)
	}
}
