package model

import "github.com/fenced-go/fenced/internal/completion"

// Object is an ordinary S3 object that holders read, change and write. Each adds an entry of its
// own, or writes equal bytes. Any holder may stop at any step, and its requests may arrive late
// and more than once. The zero value of each flag is the way of s3compat, on a kind store.
type Object struct {
	Tenures int

	// What the store does.
	Conditions bool // it honours If-Match on a completion
	ByStart    bool // of two uploads the one that began later wins, not the one that ends later
	Loses      bool // a lifecycle rule aborts an upload, or a gateway dies inside a completion
	Replays    bool // a second completion publishes the upload again
	Stalls     bool // a completion may run for longer than a claim waits

	// Forms that were rejected.
	IfMatchAlone bool // a holder checks the register, and sends a PUT with If-Match
	SkipsRecords bool // a claim ignores the record
	Aborts       bool // a claim aborts the upload instead of completing it
	TrustsAnswer bool // the answer to a completion counts, without a look at the object
	NeverGivesUp bool // a claim waits for the object without an end
	AbortsLate   bool // a claim aborts when its retries are used up
	AbortsFirst  bool // a writer whose completions have failed aborts without marking its record
	KeepsRecord  bool // a write succeeds once its object shows, without the removal of its record
}

type objectStep uint8

const (
	objectIdle      objectStep = iota
	objectFinishing            // its claim has replaced the register
	objectAwaiting             // and has sent a completion
	objectHolding
	objectRead
	objectUploaded
	objectCommitted
	objectRefused // it has committed, and all its completions have failed
	objectAborting
	objectShown
	objectAcknowledged
	objectFailed
)

type uploadPhase uint8

const (
	uploadNone uploadPhase = iota
	uploadOpen
	uploadJoining
	uploadDone
	uploadLost
)

// objectWriter is a holder with its one upload. Contents are sets of entries, and their own ETags.
type objectWriter struct {
	at         objectStep
	finds      uint8 // the record that its claim has found
	next, over uint8 // what it writes, and the condition
	upload     uploadPhase
	sent       bool  // a completion is on its way
	withdrawn  bool  // its record forbids completions
	began      uint8 // how many uploads had begun, with this one
}

type objectState struct {
	fence, record   uint8 // the register; a holder's number is its fence
	content, writer uint8 // the object
	returned        uint8 // the newest fence whose claim has returned
	uploads         uint8
	writers         [maxTenures]objectWriter
}

type objectOccurs = func(Step[objectState])

// Model is the protocol as steps.
func (m Object) Model() Model[objectState] {
	return Model[objectState]{Steps: m.steps, Lacks: m.lacks}
}

func (m Object) steps(s objectState, occurs objectOccurs) {
	for i := range m.Tenures {
		m.claim(s, i, occurs)
		m.write(s, i, occurs)
		m.complete(s, i, occurs)
		phase := s.writers[i].upload
		if m.Loses && (phase == uploadOpen || phase == uploadJoining) {
			to := s
			to.writers[i].upload = uploadLost
			occurs(to.after("the store loses %c's upload", i))
		}
	}
}

func (s objectState) after(format string, i int) Step[objectState] {
	return Step[objectState]{Text: Text{format, [3]uint8{letter(i)}}, To: s}
}

func (m Object) claim(s objectState, i int, occurs objectOccurs) {
	w := &s.writers[i]
	switch {
	case w.at == objectIdle && s.fence < number(i):
		s.fence, w.at = number(i), objectFinishing
		if !m.SkipsRecords {
			w.finds = s.record
		}
		occurs(s.after("%c replaces the register", i))
	case w.at == objectFinishing && w.finds == 0:
		w.at, s.returned = objectHolding, max(s.returned, number(i))
		occurs(s.after("%c's claim returns", i))
	case w.at == objectFinishing && m.Aborts:
		if older := &s.writers[w.finds-1]; older.upload == uploadOpen {
			older.upload = uploadLost
		}
		s.removeRecord(i)
		occurs(s.after("%c aborts the recorded upload", i))
	case w.at == objectFinishing && s.writers[w.finds-1].withdrawn:
		w.at = objectAwaiting
		occurs(s.abort(w.finds, i))
	case w.at == objectFinishing:
		s.writers[w.finds-1].sent, w.at = true, objectAwaiting
		occurs(s.after("%c sends a completion of the recorded upload", i))
	case w.at == objectAwaiting:
		for _, facts := range m.observe(s, w.finds) {
			to := s
			switch completion.Next(facts) { //nolint:exhaustive // the other actions try again
			case completion.Done:
				to.removeRecord(i)
				occurs(to.after("%c is done with the recorded upload", i))
			case completion.Withdraw:
				occurs(to.abort(w.finds, i))
			}
		}
	}
}

// abort ends an upload. During its completion, that destroys the object.
func (s objectState) abort(upload uint8, by int) Step[objectState] {
	phase := &s.writers[upload-1].upload
	destroys := *phase == uploadJoining
	if *phase == uploadOpen {
		*phase = uploadLost
	}
	step := s.after("%c aborts an upload", by)
	if destroys {
		step.Breaks = NoLostUpdate
	}
	return step
}

// answersIn has what stores say to a completion in each phase. Some report success while another one runs.
var answersIn = [...][]completion.Answer{
	uploadOpen:    {completion.Busy, completion.Broken, completion.Denied},
	uploadJoining: {completion.Busy, completion.Broken, completion.Denied, completion.Ended},
	uploadDone:    {completion.Ended},
	uploadLost:    {completion.Ended},
}

// observe returns all that a claim may learn from a completion of the recorded upload.
func (m Object) observe(s objectState, record uint8) (all []completion.Facts) {
	w := s.writers[record-1]
	for _, answer := range answersIn[w.upload] {
		all = append(all, completion.Facts{
			Answer:       answer,
			Shown:        s.writer == record || (m.TrustsAnswer && answer == completion.Ended),
			Replaced:     s.content != w.over,
			Alone:        m.AbortsLate && answer == completion.Broken,
			OutOfRetries: true,
			WaitIsOver:   !m.NeverGivesUp && (w.upload != uploadJoining || m.Stalls),
		})
	}
	return all
}

// removeRecord is a commit of a claim, which fails if the fence is stale.
func (s *objectState) removeRecord(i int) {
	w := &s.writers[i]
	w.finds, w.at = 0, objectFailed
	if s.fence == number(i) {
		s.record, w.at = 0, objectFinishing
	}
}

func (m Object) write(s objectState, i int, occurs objectOccurs) {
	w := &s.writers[i]
	current := s.fence == number(i)
	switch {
	case w.at == objectHolding:
		w.at, w.next, w.over = objectRead, s.content, s.content
		occurs(s.after("%c reads, and changes nothing", i))
		w.next |= 1 << i
		occurs(s.after("%c reads, and adds its entry", i))
	case w.at == objectRead:
		s.uploads++
		w.at, w.upload, w.began = objectUploaded, uploadOpen, s.uploads
		if !m.IfMatchAlone { // the library does not know what the holder has read
			w.over = s.content
		}
		occurs(s.after("%c uploads", i))
	case w.at == objectUploaded && current:
		w.at, w.sent = objectCommitted, true
		if m.IfMatchAlone {
			occurs(s.after("%c finds its fence in the register, and sends its PUT", i))
			return
		}
		s.record = number(i)
		occurs(s.after("%c commits its upload, and sends a completion", i))
		w.at, w.sent = objectRefused, false
		occurs(s.after("%c commits its upload, and the store fails its completions", i))
	case w.at == objectRefused && (current || m.AbortsFirst):
		if completion.Next(completion.Facts{Answer: completion.Broken, Alone: true, OutOfRetries: true}) != completion.Withdraw {
			return
		}
		w.at, w.withdrawn = objectAborting, !m.AbortsFirst
		occurs(s.after("%c gives up its upload", i))
	case w.at == objectCommitted && w.upload == uploadJoining && current:
		// A load balancer has repeated the completion, and one copy was refused. No listing has the upload.
		if completion.Next(completion.Facts{Answer: completion.Ended, Alone: true}) != completion.Withdraw {
			return
		}
		w.at = objectAborting
		w.withdrawn = true
		occurs(s.after("%c gives up its upload after the refusal of a copy", i))
	case w.at == objectAborting:
		w.at = objectFailed
		occurs(s.abort(number(i), i))
	case w.at == objectCommitted && s.writer == number(i):
		w.at = objectShown
		occurs(s.after("%c sees its object", i))
	case w.at == objectShown && (current || m.KeepsRecord):
		if current {
			s.record = 0
		}
		w.at = objectAcknowledged
		occurs(s.after("%c's write returns nil", i))
	}
}

// complete has the store's steps. A completion first takes the upload, and later shows the object.
func (m Object) complete(s objectState, i int, occurs objectOccurs) {
	w := &s.writers[i]
	replayed := m.Replays && w.upload == uploadDone
	superseded := m.ByStart && s.writer != 0 && s.writers[s.writer-1].began > w.began
	refused := (m.Conditions || m.IfMatchAlone) && s.content != w.over
	switch {
	case w.sent && (w.upload == uploadOpen || replayed):
		w.upload = uploadJoining
		occurs(s.after("the store begins to write %c's upload", i))
	case w.upload != uploadJoining:
	case superseded, refused:
		w.upload = uploadLost
		occurs(s.after("the store drops %c's upload", i))
	default:
		late := s.returned > number(i) && s.writer != number(i)
		s.content, s.writer, w.upload = w.next, number(i), uploadDone
		step := s.after("%c's upload becomes the object", i)
		if late {
			step.Breaks = NoStaleWrite
		}
		occurs(step)
	}
}

func (m Object) lacks(s objectState) (broken Rule) {
	for i, w := range s.writers {
		if w.at == objectAcknowledged && w.next&^s.content&(1<<i) != 0 {
			broken |= NoLostUpdate
		}
	}
	if s.fence != 0 && !m.claimEnds(s, map[objectState]bool{}) {
		broken |= Served
	}
	return broken
}

// claimEnds reports whether the newest claim can return, if only it and the store take steps.
func (m Object) claimEnds(s objectState, seen map[objectState]bool) (ends bool) {
	if s.returned == s.fence {
		return true
	}
	if seen[s] {
		return false
	}
	seen[s] = true
	follow := func(step Step[objectState]) { ends = ends || m.claimEnds(step.To, seen) }
	m.claim(s, int(s.fence)-1, follow)
	for i := range m.Tenures {
		m.complete(s, i, follow)
	}
	return ends
}
