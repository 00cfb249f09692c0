package main

import (
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/fenced-go/fenced/fencedlock"
)

// The TTL decides when a job gets SIGTERM and SIGKILL, so "--ttl 0" must become the default TTL.
func TestRunnerGetsTheTTLOfTheLock(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]time.Duration{"0": fencedlock.DefaultTTL, "3s": 3 * time.Second} {
		var s servers
		flags := pflag.NewFlagSet("run", pflag.ContinueOnError)
		s.addFlags(flags)
		if err := flags.Set("ttl", value); err != nil {
			t.Fatal(err)
		}
		if got := new(runFlags).config(&s, "job").TTL; got != want {
			t.Errorf("--ttl %s: got %v, want %v", value, got, want)
		}
	}
}
