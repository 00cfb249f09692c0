package fencedlock_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

// A name or prefix from an env file with bare carriage returns contains the file's later lines.
func TestMessagesEndANameAtItsFirstControlCharacter(t *testing.T) {
	t.Parallel()
	const name = "shop\rTOKEN=sesame"
	client := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1"})
	t.Cleanup(func() { _ = client.Close() })
	locker, err := fencedlock.New(client, &fencedlock.Options{Prefix: name})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = locker.Close() })
	fence := fencedstore.Fence{Resource: name, ID: 1}
	for _, value := range []any{
		locker, locker.LogValue(), fence, fence.LogValue(),
		fencedlock.Status{Resource: name},
		fencedlock.Status{Resource: name, Held: true},
		&fencedlock.HeldError{Resource: name}, &fencedlock.HeldError{Resource: name, Legacy: true},
		&fencedlock.LostError{Fence: fence}, &fencedlock.FenceMismatchError{Resource: name},
		&fencedlock.ConfigError{Resource: name}, &fencedlock.TicketGoneError{Resource: name},
		&fencedlock.NotReplicatedError{Resource: name},
	} {
		if got := fmt.Sprint(value); strings.Contains(got, "TOKEN") || !strings.Contains(got, "control character") {
			t.Errorf("%T: got %q, want the name to end at its control character", value, got)
		}
	}
}
