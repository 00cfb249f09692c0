package storetest

import (
	"context"
	"slices"
)

// Case is one rule of the contract.
type Case struct {
	// Name is the subtest's name. It stays the same in later releases.
	Name string
	// Rule states the rule in one sentence.
	Rule string
	// Run returns nil if the stores of e obey the rule, or else an error that describes the
	// violation. It returns [ErrSkip] if e lacks a feature that the case needs.
	Run func(ctx context.Context, e Env) error
}

// Cases returns all cases that need only an [Env]. They return errors instead of
// failing a test, so that they can be run against stores that are wrong on purpose.
func Cases() []Case {
	return slices.Concat(claimCases(), markCases(), guardCases(), valueCases(), inputCases(),
		errorCases(), reopenCases(), unknownCases(), raceCases(), modelCases())
}
