package model_test

import (
	"testing"

	"github.com/fenced-go/fenced/test/model"
)

func TestTicketIsAcceptedOnceAndWithoutAGap(t *testing.T) {
	t.Parallel()
	for name, h := range map[string]model.HandOver{
		"one Redis":              {Nodes: 1, Receivers: 2, Outsider: true, Highest: 5},
		"3 nodes, two receivers": {Nodes: 3, Receivers: 2, Highest: 4},
		"3 nodes, an outsider":   {Nodes: 3, Receivers: 1, Outsider: true, Highest: 4},
		"5 nodes, two receivers": {Nodes: 5, Receivers: 2, Highest: 3},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			keeps(t, h.Model())
		})
	}
}

func TestForceThenAcquireLetsAnotherTenureIn(t *testing.T) {
	t.Parallel()
	breaks(t, model.HandOver{Nodes: 1, Receivers: 1, Outsider: true, Highest: 4, ForceThenAcquire: true}.Model(), model.Unbroken)
}

func TestCopiedTicketIsAcceptedTwiceOrAfterAnotherTenure(t *testing.T) {
	t.Parallel()
	breaks(t, model.HandOver{Nodes: 3, Receivers: 2, Highest: 4, CopyTicket: true}.Model(), model.SingleUse)
	breaks(t, model.HandOver{Nodes: 3, Receivers: 1, Outsider: true, Highest: 4, CopyTicket: true}.Model(), model.Unbroken)
}

func TestRetryContinuesAloneAndWithoutAGap(t *testing.T) {
	t.Parallel()
	for name, h := range map[string]model.HandOver{
		"one Redis":            {Nodes: 1, Receivers: 2, Retry: true, Outsider: true, Highest: 6},
		"3 nodes":              {Nodes: 3, Receivers: 2, Retry: true, Highest: 5},
		"3 nodes, an outsider": {Nodes: 3, Receivers: 2, Retry: true, Outsider: true, Highest: 5},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			keeps(t, h.Model())
		})
	}
}

func TestTicketThatIsPutOnAFreeLockHidesAnotherTenure(t *testing.T) {
	t.Parallel()
	breaks(t, model.HandOver{Nodes: 1, Receivers: 2, Retry: true, Outsider: true, Highest: 6, RenewTicket: true}.Model(), model.Unbroken)
}
