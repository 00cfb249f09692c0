package main

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"slices"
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

// environment is the command's environment, before the fence is known.
type environment struct {
	variables     map[string]string // changes to this process's; "" removes one
	outer         []fencedstore.Fence
	withPGOptions bool
}

func (r *runner) newEnvironment() (*environment, error) {
	outer, err := outerFences(r.name)
	if err != nil {
		return nil, err
	}
	env := &environment{variables: map[string]string{}, outer: outer, withPGOptions: r.postgresURL != "" && !r.noPGOptions}
	if r.pgEnv {
		env.variables, err = libpqVariables(r.postgresURL)
	}
	return env, err
}

// with returns the whole environment of a command that runs under f.
func (e *environment) with(f fencedstore.Fence) ([]string, error) {
	changes := maps.Clone(e.variables)
	changes["FENCED_FENCE"], changes["FENCED_FENCE_ID"] = f.String(), strconv.FormatInt(f.ID, 10)
	changes[fencesVariable] = strings.TrimSpace(os.Getenv(fencesVariable) + " " + f.String())
	if e.withPGOptions {
		shown, err := postgres.PGOptions(append(e.outer, f)...)
		if err != nil {
			return nil, err
		}
		changes["PGOPTIONS"] = strings.TrimSpace(cmp.Or(changes["PGOPTIONS"], os.Getenv("PGOPTIONS")) + " " + shown)
	}
	env := slices.DeleteFunc(os.Environ(), func(entry string) bool {
		name, _, _ := strings.Cut(entry, "=")
		_, changed := changes[name]
		return changed
	})
	for name, value := range changes {
		if value != "" {
			env = append(env, name+"="+value)
		}
	}
	return env, nil
}
