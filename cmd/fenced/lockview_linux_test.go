package main

import (
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedlock"
)

func TestDisagreementsAreExplained(t *testing.T) {
	t.Parallel()
	held, free := fencedlock.Status{Held: true, FenceID: 10, Newest: 17}, fencedlock.Status{Newest: 17}
	open := []sessionView{{PID: 1}}
	for _, c := range []struct {
		status fencedlock.Status
		mark   markView
		want   string
	}{
		{held, markView{ID: 10, Sessions: open}, ""},
		{held, markView{ID: 17}, ""},
		{free, markView{ID: 17}, ""},
		{held, markView{ID: 9}, "has not claimed"},
		{held, markView{ID: 9}, "not among its Stores. Run fenced raise only if"},
		{held, markView{ID: 1000}, "not among its Stores"},
		{fencedlock.Status{Held: true, FenceID: 10, Label: "ticket of web/7"}, markView{ID: 9}, ""},
		{fencedlock.Status{Held: true, FenceID: 10, Label: "ticket of web/7"}, markView{ID: 9, Sessions: []sessionView{{PID: 1}}}, "former holder"},
		{held, markView{ID: 9, Sessions: open}, "claim waits"},
		{held, markView{ID: 18}, "refuses this holder"},
		{free, markView{ID: 18}, "no fence as high"},
		{free, markView{ID: 9, Sessions: open}, "former holder"},
		{free, markView{Sessions: []sessionView{{Prepared: "p"}}}, "ROLLBACK PREPARED"},
	} {
		if got := explainMismatch(c.status, c.mark); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("explainMismatch(%v, %+v) = %q, want a text that contains %q (empty: %t)", c.status, c.mark, got, c.want, c.want == "")
		}
	}
}

func TestTicketIsShownAsWaitingForItsReceiver(t *testing.T) {
	t.Parallel()
	view := newLockView(fencedlock.Status{Held: true, FenceID: 10, Label: "ticket of web/7"})
	if len(view.Notes) != 1 || !strings.Contains(view.Notes[0], "a ticket that waits for its receiver") {
		t.Errorf("got the notes %q, want one note, about a ticket that waits for its receiver", view.Notes)
	}
}
