package main

import (
	"errors"
	"slices"
	"testing"
	"time"
)

func TestSlotsCountOnlyTheWorkWithinTheRound(t *testing.T) {
	job := order{Waiters: 2, Slots: slotCount, From: time.Unix(0, 100), For: 100}
	reports := []report{
		{Tenures: []tenure{{Slot: "a", Fence: 1, From: 0, To: 50}, {Slot: "a", Fence: 2, From: 60, To: 150}}},
		{Tenures: []tenure{{Slot: "b", Fence: 1, Waiter: 1, Asked: 110, From: 170, To: 300}}},
	}
	o, err := judgeSlots(reports, job)
	if err != nil || busy(o) != 0.1 || o.longest != 60 || !slices.Equal(o.counts, []float64{1, 0, 0, 1}) {
		t.Errorf("got %+v, %v", o, err)
	}
	reports[1].Tenures[0].Slot = "a"
	if _, err := judgeSlots(reports, job); !errors.Is(err, errTwoInside) {
		t.Errorf("a fence that falls within a slot: got %v", err)
	}
}
