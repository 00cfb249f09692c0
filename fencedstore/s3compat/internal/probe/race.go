package probe

import (
	"errors"
	"fmt"
	"sync"

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3err"
	"github.com/fenced-go/fenced/internal/panics"
)

// raceRounds is how often the probe lets two writers race. A few rounds catch a store that always
// accepts both writes. They can miss a store that has this fault only occasionally.
const raceRounds = 3

// createRace has two writers create one key at once, several times.
func (p *prober) createRace() (detail string, err error) {
	for i := range raceRounds {
		q := p.sibling(fmt.Sprint("-", i))
		detail, err = q.raceWrites("")
		q.remove()
		if err != nil {
			return "", err
		}
	}
	return detail, nil
}

// matchRace checks repeatedly that exactly one of two concurrent writes with the same If-Match
// succeeds.
func (p *prober) matchRace() (detail string, err error) {
	for range raceRounds {
		if detail, err = p.raceWrites(p.etag); err != nil {
			return "", err
		}
	}
	return detail, nil
}

// raceWrites sends two concurrent writes with the same condition, and checks that exactly one
// succeeds. The loser may get any error: some stores answer 500.
func (p *prober) raceWrites(etag string) (string, error) {
	bodies := [2][]byte{randomBody(), randomBody()}
	var etags [2]string
	var errs [2]error
	var wg sync.WaitGroup
	var relay panics.Relay
	for i := range bodies {
		wg.Go(func() {
			defer relay.Catch()
			etags[i], errs[i] = p.write(scratchWrite{etag: etag, body: bodies[i], rival: bodies[1-i]})
		})
	}
	wg.Wait()
	relay.Raise()
	switch {
	case errs[0] == nil && errs[1] == nil:
		return "", fmt.Errorf("%w: both of two writes at once were accepted", s3err.ErrConditionsIgnored)
	case errs[0] != nil && errs[1] != nil:
		return "", fmt.Errorf("neither of two writes at once was accepted: %w", p.diagnose(errors.Join(errs[:]...)))
	}
	winner := 0
	if errs[0] != nil {
		winner = 1
	}
	_, err := p.verifyWrite(bodies[winner], etags[winner])
	return fmt.Sprintf("%d rounds, the loser heard %s", raceRounds, formatAnswer(errs[1-winner])), err
}

// formatAnswer summarizes a request's result, such as "412 PreconditionFailed".
func formatAnswer(err error) string {
	if err == nil {
		return "200"
	}
	if status, code := bucket.Status(err); status != 0 {
		return fmt.Sprint(status, " ", code)
	}
	return "no answer"
}
