package model

// OneTx is one resource of a store that can crash. Each holder is an ordinary one, or runs one
// transaction as DoTx does: with a fence that only this call knows, and a claim that is not flushed.
//
// Holder i has fence i+1, and leases end at any moment. The zero value of each flag is the design.
type OneTx struct {
	Holders, Crashes int
	// AsyncWrites: commits are not flushed either, so an older holder can read what a crash then undoes.
	AsyncWrites bool
	// ClaimInside: the claim is a statement of the transaction, whose snapshot is older than its wait.
	ClaimInside bool
	// ClaimWithWrite: the claim travels with the first guarded statement, after an unguarded read.
	ClaimWithWrite bool
	// Reclaims: the fence outlives its transaction, and is claimed again.
	Reclaims bool
	// Outer: the fence outlives its transaction, as that of an enclosing lock. A guard skips such
	// a fence if it is above the mark.
	Outer bool
	// OtherStore: the transaction's function also writes to a store that does not crash.
	OtherStore bool
}

// Model is the protocol as steps.
func (m OneTx) Model() Model[txState] { return Model[txState]{Steps: m.steps} }

type txState struct {
	holders   [maxTenures]txHolder
	log, disk txLog
	crashes   uint8
	elsewhere uint8 // the newest fence that has written to the other store
}

// txLog is the store's data. One log has all of it, so a flush takes all.
type txLog struct {
	mark   uint8
	value  uint8 // how often it was written
	writer uint8 // the fence of the last write
}

type txHolder struct {
	at       txStage
	read     uint8 // 1 + the value that it read
	inFlight bool  // a claim that it has given up on may still arrive
}

type txStage uint8

const (
	txUnborn   txStage = iota
	txOrdinary         // has claimed with a flush, and guards each write by itself
	txFallback         // its batch has failed, so it claims the ordinary way
	txClaimed
	txOpen
	txOutlived // its transaction has died, and it goes on with the fence
	txOver
)

// txTurn is one holder's choice of steps from one state.
type txTurn struct {
	OneTx
	from   txState
	i      int
	occurs func(Step[txState])
}

// step offers what change makes of the state.
func (t txTurn) step(text string, change func(s *txState, h *txHolder) Rule) {
	s := t.from
	broken := change(&s, &s.holders[t.i])
	t.occurs(Step[txState]{Text: Text{"%c " + text, [3]uint8{letter(t.i)}}, To: s, Breaks: broken})
}

// move offers a step that only takes the holder to another stage.
func (t txTurn) move(text string, to txHolder) {
	t.step(text, func(_ *txState, h *txHolder) Rule {
		h.at, h.read, h.inFlight = to.at, to.read, h.inFlight || to.inFlight
		return 0
	})
}

func (m OneTx) steps(s txState, occurs func(Step[txState])) {
	for i := range m.Holders {
		t := txTurn{m, s, i, occurs}
		t.begin()
		t.work()
	}
	if s.disk != s.log {
		flushed := s
		flushed.disk = s.log
		occurs(Step[txState]{Text: Text{Format: "the store flushes its log"}, To: flushed})
	}
	if int(s.crashes) < m.Crashes {
		occurs(Step[txState]{Text: Text{"the store crashes: the mark is %d", [3]uint8{s.disk.mark}}, To: m.crash(s)})
	}
}

func (m OneTx) crash(s txState) txState {
	s.log = s.disk
	s.crashes++
	m.endTransactions(&s)
	for i, h := range s.holders {
		if h.read > s.log.value+1 {
			s.holders[i].read = lostRead
		}
	}
	return s
}

func (m OneTx) endTransactions(s *txState) {
	for i, h := range s.holders {
		switch {
		case h.at != txOpen:
		case m.Reclaims || m.Outer:
			s.holders[i].at = txOutlived
		default:
			s.holders[i] = txHolder{at: txOver, inFlight: h.inFlight}
		}
	}
}

// claim offers a claim, unless the store would refuse it. A new claim evicts older transactions;
// waiting for them is the order in which they end first.
func (t txTurn) claim(text string, flush bool, then func(h *txHolder)) {
	fence := number(t.i)
	if fence < t.from.log.mark {
		return
	}
	t.step(text, func(s *txState, h *txHolder) Rule {
		if fence > s.log.mark {
			t.endTransactions(s)
		}
		s.log.mark = fence
		if flush {
			s.disk = s.log
		}
		then(h)
		return 0
	})
}

// begin offers the steps up to the start of the work.
func (t txTurn) begin() {
	h := t.from.holders[t.i]
	seen := t.from.log.value + 1
	if h.inFlight {
		t.claim("has its late claim arrive", false, func(h *txHolder) { h.inFlight = false })
	}
	switch {
	case h.at == txUnborn:
		t.claim("claims as an ordinary holder", true, func(h *txHolder) { h.at = txOrdinary })
		t.claim("claims without a flush", false, func(h *txHolder) { h.at = txClaimed })
		t.move("gets no answer to its batch", txHolder{at: txFallback, inFlight: true})
		if t.ClaimInside {
			t.move("begins, and takes its snapshot", txHolder{at: txFallback, read: seen})
		}
		if t.ClaimWithWrite {
			t.move("reads without a guard", txHolder{at: txFallback, read: seen})
		}
	case h.at == txFallback:
		t.claim("claims with a flush", true, func(h *txHolder) { h.at = txClaimed })
	case h.at == txClaimed:
		t.move("sees its batch fail", txHolder{at: txFallback, read: h.read})
		if t.from.log.mark == number(t.i) {
			t.move("passes its guard", txHolder{at: txOpen, read: h.read})
		}
	case h.at == txOutlived && t.Reclaims:
		t.claim("claims again", true, func(h *txHolder) { h.at = txOrdinary })
	}
}

// work offers reads and writes.
func (t txTurn) work() {
	h, fence := t.from.holders[t.i], number(t.i)
	if h.at == txOpen {
		t.move("rolls back", txHolder{at: txOver})
	}
	if h.at == txOpen && t.OtherStore {
		t.step("writes to the other store", func(s *txState, _ *txHolder) Rule {
			s.elsewhere = max(s.elsewhere, fence)
			return 0
		})
	}
	if h.read == 0 && (h.at == txOpen || h.at == txOrdinary) {
		t.move("reads", txHolder{at: h.at, read: t.from.log.value + 1})
	}
	guarded := h.at == txOrdinary && fence == t.from.log.mark
	skipped := h.at == txOutlived && t.Outer && fence >= t.from.log.mark
	if h.at == txOpen || guarded || skipped {
		t.step("writes and commits", t.write)
	}
}

func (t txTurn) write(s *txState, h *txHolder) (broken Rule) {
	fence := number(t.i)
	if h.read != 0 && h.read != s.log.value+1 {
		broken |= NoLostUpdate
	}
	if fence < max(s.log.writer, s.elsewhere) {
		broken |= NoStaleWrite
	}
	s.log.value, s.log.writer = s.log.value+1, fence
	if !t.AsyncWrites {
		s.disk = s.log
	}
	h.at, h.read = txOver, 0
	return broken
}
