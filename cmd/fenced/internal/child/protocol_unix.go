//go:build linux || darwin

package child

import (
	"encoding/gob"
	"io"
	"syscall"
	"time"
)

// request goes from the holder to the supervisor. The first has Start and Lease, others one field.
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

// event goes from the supervisor to the holder, and has one field.
type event struct {
	Started     group
	StartFailed syscall.Errno
	Suspended   syscall.Signal // the command, by job control
	Exited      bool           // the command
	Waiting     string
	Done        *Result
}

// receive decodes messages until the other process has ended.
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

// newSender drops errors: the end of the other process shows in [receive].
func newSender[T any](w io.Writer) func(T) {
	encoder := gob.NewEncoder(w)
	return func(message T) { _ = encoder.Encode(message) }
}
