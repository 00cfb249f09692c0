package rehearsal

import (
	"testing"

	"github.com/fenced-go/fenced/fencedlock"
)

// reply is an error that Redis has sent.
type reply string

func (r reply) Error() string { return string(r) }
func (reply) RedisError()     {}

func TestReplicaLocksOutOnEveryVersionOfRedis(t *testing.T) {
	t.Parallel()
	const readOnly = "READONLY You can't write against a read only replica."
	for answer, want := range map[reply]bool{
		readOnly: true,
		"ERR Error running script (call to f_0): @user_script:1: @user_script: 1: -" + readOnly: true,
		"LOADING Redis is loading the dataset in memory":                                        false,
	} {
		if got := isLockedOut(&fencedlock.UnavailableError{Op: "acquire", Err: answer}); got != want {
			t.Errorf("%s: got %v, want %v", answer, got, want)
		}
	}
}
