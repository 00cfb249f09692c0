package main

import (
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
)

// fencesVariable has the fences of all enclosing runs, separated by spaces.
const fencesVariable = "FENCED_FENCES"

// outerFences returns the fences of the runs that enclose a run of name.
func outerFences(name string) ([]fencedstore.Fence, error) {
	var fences []fencedstore.Fence
	for text := range strings.FieldsSeq(os.Getenv(fencesVariable)) {
		f, err := fencedstore.ParseFence(text)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", fencesVariable, err)
		}
		if f.Resource == name {
			return nil, fmt.Errorf("an enclosing run holds %q, and locks are not reentrant", name)
		}
		fences = append(fences, f)
	}
	return fences, nil
}

// childEnvironment returns the variables to add for a command that runs under f.
func childEnvironment(f fencedstore.Fence, outer []fencedstore.Fence, withPGOptions bool) ([]string, error) {
	env := []string{
		"FENCED_FENCE=" + f.String(),
		"FENCED_FENCE_ID=" + strconv.FormatInt(f.ID, 10),
		fencesVariable + "=" + strings.TrimSpace(os.Getenv(fencesVariable)+" "+f.String()),
	}
	if !withPGOptions {
		return env, nil
	}
	shown, err := postgres.PGOptions(append(outer, f)...)
	// The last setting wins: the user can change the timeout, which stands in for eviction.
	const format = "PGOPTIONS=-c idle_in_transaction_session_timeout=%d %s %s"
	return append(env, fmt.Sprintf(format, postgres.DefaultIdleTimeout.Milliseconds(), os.Getenv("PGOPTIONS"), shown)), err
}
