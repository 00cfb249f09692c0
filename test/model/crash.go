package model

import "math"

// disk is what a [Store] has flushed. Marks and values share one log, so a flush takes both.
type disk struct {
	mark  mark
	value uint8
}

// lostRead stands for a value that was read, and then undone by a crash.
const lostRead = math.MaxUint8

func (m Store) flush(s *storeState) {
	if int(s.crashes) < m.Crashes {
		s.disk = disk{s.mark, s.value}
	}
}

// crash offers both ends of an unflushed log: a flush in the background, and its loss.
func (m Store) crash(s storeState, occurs occurs) {
	if int(s.crashes) == m.Crashes || s.disk == (disk{s.mark, s.value}) {
		return
	}
	flushed := s
	m.flush(&flushed)
	occurs(Step[storeState]{Text: Text{Format: "the store flushes its log"}, To: flushed})

	s.mark, s.value, s.disk = s.disk.mark, s.disk.value, disk{}
	s.crashes++
	m.flush(&s)
	for i := range s.tenures {
		if s.tenures[i].read > s.value+1 {
			s.tenures[i].read = lostRead
		}
	}
	occurs(Step[storeState]{Text: Text{"the store crashes: the mark is %d", [3]uint8{s.mark.fence}}, To: s})
}

// repeat claims a holder's fence again. The store cannot tell that from a first claim.
func (m Store) repeat(s storeState, i int, occurs occurs) {
	fence := s.tenures[i].fence
	if !m.Repeats || !m.raises(s.mark, i, fence) {
		return
	}
	s.mark = mark{fence, number(i)}
	m.flush(&s)
	occurs(Step[storeState]{Text: Text{"%c's claim of %d is repeated", [3]uint8{letter(i), fence}}, To: s})
}
