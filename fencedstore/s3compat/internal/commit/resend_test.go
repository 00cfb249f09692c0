package commit

import "testing"

// The reply to an If-Match write is lost, and the write may still arrive. This file models two ways
// to get a definite outcome, under every short sequence of faults. One is to resend the write. The
// other is a "poison" write, which only changes the ETag, so that the original can no longer apply.

// A fate is what the network does to one request.
type fate int

const (
	answered  fate = iota // executed, and the caller is told
	unheard               // executed, the answer is lost
	swallowed             // never executed
	delayed               // executed later, the answer is lost
	fates
)

// modelled simulates an S3 object and its delayed requests. Like an If-Match write, a request
// succeeds only if the object is unchanged (version 0).
type modelled struct {
	version int
	writes  []byte // who wrote each version: 'w' our write, 'p' a poison, 's' another process
	late    []byte
}

func (m *modelled) execute(kind byte) (ok bool) {
	if m.version != 0 {
		return false
	}
	m.write(kind)
	return true
}

func (m *modelled) write(kind byte) {
	m.version++
	m.writes = append(m.writes, kind)
}

// send simulates one request. It reports whether a reply arrived, and whether that was a success.
func (m *modelled) send(kind byte, f fate) (heard, ok bool) {
	switch f {
	case answered:
		return true, m.execute(kind)
	case unheard:
		m.execute(kind)
	case delayed:
		m.late = append(m.late, kind)
	case swallowed, fates:
	}
	return false, false
}

func (m *modelled) deliver() {
	for _, kind := range m.late {
		m.execute(kind)
	}
	m.late = nil
}

func (m *modelled) applied() int {
	n := 0
	for _, kind := range m.writes {
		if kind == 'w' {
			n++
		}
	}
	return n
}

// A round is one retry. Before it, delayed requests may arrive (deliver), and another process may
// write (stranger).
type round struct {
	deliver, stranger bool
	f                 fate
}

func rounds() []round {
	var all []round
	for f := range fates {
		for _, deliver := range []bool{false, true} {
			for _, stranger := range []bool{false, true} {
				all = append(all, round{deliver, stranger, f})
			}
		}
	}
	return all
}

type settled struct {
	final   bool // the writer has learned the outcome
	verdict bool // the writer concludes that its write was applied
	sent    int
}

// play simulates a write whose reply is lost, and retries until a reply arrives. The writer must
// then know whether the write was applied. kind is 'w' to resend, or 'p' to only change the ETag.
func play(t *testing.T, kind byte, first fate, schedule []round) settled {
	t.Helper()
	m := new(modelled)
	m.send('w', first)
	got := settled{sent: 1}
	for _, r := range schedule {
		if r.deliver {
			m.deliver()
		}
		if r.stranger {
			m.write('s')
		}
		got.sent++
		heard, ok := m.send(kind, r.f)
		if !heard {
			continue
		}
		got.final = true
		// The writer reports success if its resend succeeded, or if it finds that it wrote first.
		got.verdict = ok && kind == 'w' || m.writes[0] == 'w'
		break
	}
	if !got.final {
		return got
	}
	truth := m.applied()
	if got.verdict != (truth == 1) {
		t.Fatalf("%c, %v %+v: verdict %t, the write was applied %d times", kind, first, schedule, got.verdict, truth)
	}
	m.deliver()
	if after := m.applied(); after != truth {
		t.Fatalf("%c, %v %+v: the write landed after the verdict", kind, first, schedule)
	}
	return got
}

func TestSendingAgainSettlesWhateverAPoisonSettles(t *testing.T) {
	t.Parallel()
	var schedules, final, saved int
	all := rounds()
	for _, first := range []fate{unheard, swallowed, delayed} {
		for _, a := range all {
			for _, b := range all {
				for _, c := range all {
					schedule := []round{a, b, c}
					again, poison := play(t, 'w', first, schedule), play(t, 'p', first, schedule)
					schedules++
					if again.final != poison.final || again.sent != poison.sent {
						t.Fatalf("%v %+v: sent again %+v, poisoned %+v", first, schedule, again, poison)
					}
					if poison.verdict && !again.verdict {
						t.Fatalf("%v %+v: the poison lets a write through that is lost when sent again", first, schedule)
					}
					if again.final {
						final++
					}
					if again.verdict && !poison.verdict {
						saved++
					}
				}
			}
		}
	}
	t.Logf("%d schedules, %d of them come to a verdict; in %d the poison has spoilt the write", schedules, final, saved)
	if final == 0 || final == schedules || saved == 0 {
		t.Error("the model shows nothing")
	}
}

// This is a sanity check of the model. It must show that reading the register cannot prove that a
// write has failed, because the write may arrive later.
func TestALookAloneIsRefutedByTheModel(t *testing.T) {
	t.Parallel()
	m := new(modelled)
	m.send('w', delayed)
	if looked := m.applied(); looked != 0 {
		t.Fatalf("applied %d times before it was delivered", looked)
	}
	m.deliver()
	if m.applied() != 1 {
		t.Error("what was on its way did not land")
	}
}
