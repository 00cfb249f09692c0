//go:build linux || darwin

package child

import (
	"encoding/gob"
	"io"
	"syscall"
	"time"
)

// request is a message from the holder to the supervisor. The first request sets Start and Lease.
// Each later request sets one field.
type request struct {
	Start  *startRequest
	Lease  time.Duration
	Signal syscall.Signal
	Stop   bool
}

type startRequest struct {
	Command Command
	// Foreground gives the terminal to the command.
	Foreground bool
}

// event is a message from the supervisor to the holder. Exactly one field is set.
type event struct {
	Started     group
	StartFailed syscall.Errno
	Suspended   syscall.Signal // the signal that stopped the command
	Exited      bool           // the command has exited, but its children may still run
	Waiting     string
	Done        *Result
}

// receive returns a channel of the messages decoded from r. The channel is closed when reading
// fails, as it does once the sending process has exited.
func receive[T any](r io.Reader) <-chan T {
	messages := make(chan T)
	go func() {
		defer close(messages)
		for decoder := gob.NewDecoder(r); ; {
			var message T
			if decoder.Decode(&message) != nil {
				return
			}
			messages <- message
		}
	}()
	return messages
}

// newSender returns a function that encodes messages to w. It ignores write errors, because
// [receive] detects that the other process has exited.
func newSender[T any](w io.Writer) func(T) {
	encoder := gob.NewEncoder(w)
	return func(message T) { _ = encoder.Encode(message) }
}
