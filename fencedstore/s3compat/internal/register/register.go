package register

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

// The versions of the format. A register is written in the oldest format that can represent its
// content.
const (
	// VersionInline has all entries in the register.
	VersionInline = 1
	// VersionManifest has all entries in one page.
	VersionManifest = 2
	// VersionPaged has one or both of these:
	//   - a tree of pages for the entries, with only recent changes kept in the register
	//   - a log of dropped objects
	VersionPaged = 3
	// VersionPublishing has the layout of format 1, 2 or 3, plus records of unfinished Publish
	// calls.
	VersionPublishing = 4
)

// Limits of the format.
const (
	// MaxSize is the size of the largest register, in bytes.
	MaxSize = 1 << 20
	// MaxPageSize is the size of the largest page, in bytes.
	MaxPageSize = 16 << 20
	// MaxHistory is how many earlier write IDs a register lists. A writer whose reply was lost
	// looks for its ID there. If more than MaxHistory commits have followed, it cannot tell whether
	// its write succeeded.
	MaxHistory = 64
)

// magic begins a register; version and checksum follow on the same line.
const magic = "fenced-register"

// Register is one version of a register. It is not changed once it is shared.
type Register struct {
	Resource string `json:"resource"` // the name, percent-encoded by Escape
	Fence    int64  `json:"fence,string"`
	Holder   string `json:"holder"` // see HolderHash
	Seq      int64  `json:"seq,string"`
	Write    string `json:"write"` // ID of the write that made this version
	At       string `json:"at"`
	// History holds the IDs of the preceding writes, oldest first and without gaps. The last ID is
	// that of version Seq-1.
	History []string `json:"history"`
	// Entries override the entries in the Manifest. A nil entry is a tombstone: it hides the
	// Manifest's entry for that key.
	Entries  map[string]*Entry `json:"entries,omitzero"`
	Manifest *Ref              `json:"manifest,omitempty"`
	Dropped  []Dropped         `json:"dropped,omitempty"`
	// Log is the newest page of the log, a linked list of pages into which Dropped overflows.
	Log *LogRef `json:"log,omitempty"`
	// Collected is the Seq of the newest log page that GC has finished with. That page and older
	// ones may be gone.
	Collected int64 `json:"collected,omitempty,string"`
	// Lapsed is set if Dropped records were lost before GC processed them. No lost record is newer
	// than this timestamp. Records are lost if a log page is missing, or if Dropped is full and
	// cannot be moved to the log.
	Lapsed string `json:"lapsed,omitempty"`
	// Origin is the fence ID at which the register's known history begins, or 0 if unknown.
	// Normally this fence created the register. So if GC finds an unknown object from an older
	// fence, an earlier register must have existed, and was lost.
	Origin int64 `json:"origin,omitempty,string"`
	// Doubt is a fence ID, set after a restore or repair. The register may be missing values that
	// were committed under this fence or an older one. So GC keeps those fences' objects for a
	// repair, even if the register does not mention them.
	Doubt int64 `json:"doubt,omitempty,string"`
	// Takeovers lists up to maxTakeovers claims that raised the mark, oldest first. GC uses the
	// list to detect a rollback of the register. See recentTakeovers for which claims are kept.
	Takeovers []Takeover `json:"takeovers,omitempty"`
	// Publishing has the records of unfinished Publish calls, by S3 object key.
	Publishing map[string]*Record `json:"publishing,omitempty"`

	version int // the format, ignoring Publishing: 1, 2 or 3; see storedVersion
	size    int64
}

// Size is the number of bytes of r as it is stored, 0 if r is nil.
func (r *Register) Size() int64 {
	if r == nil {
		return 0
	}
	return r.size
}

// Time is when the version was made.
func (r *Register) Time() time.Time { return parseTime(r.At) }

// next is the version that f writes after r, with nothing else changed; r is
// nil when there is no register.
func (r *Register) next(f fencedstore.Fence, now time.Time) *Register {
	n := &Register{History: []string{}, version: VersionInline}
	if r != nil {
		*n = *r
		n.History = append(slices.Clone(r.History), r.Write)
		n.History = n.History[max(0, len(n.History)-MaxHistory):]
		n.Entries = maps.Clone(r.Entries)
		n.Dropped = slices.Clone(r.Dropped)
		n.Publishing = maps.Clone(r.Publishing)
	}
	if n.Entries == nil {
		n.Entries = map[string]*Entry{}
	}
	previous := n.Fence
	n.Resource = Escape(f.Resource)
	n.Fence = f.ID
	n.Holder = HolderHash(f)
	n.Seq++
	n.Write = rand.Text()
	n.At = now.UTC().Format(time.RFC3339Nano)
	if previous != n.Fence {
		n.recordTakeover(previous)
	}
	return n
}

// WriteAt is the ID of the write that made version seq, and false when the
// history does not go back that far.
func (r *Register) WriteAt(seq int64) (string, bool) {
	if seq == r.Seq {
		return r.Write, true
	}
	i := int64(len(r.History)) - (r.Seq - seq)
	if seq > r.Seq || i < 0 {
		return "", false
	}
	return r.History[i], true
}

// InlineSize is the size of the values in the register itself.
func (r *Register) InlineSize() int64 {
	var n int64
	for _, en := range r.Entries {
		if en != nil {
			n += int64(len(en.Value))
		}
	}
	return n
}

// encode returns the bytes of the register.
func (r *Register) encode() ([]byte, error) {
	out := *r
	var payload []byte
	out.Entries, payload = pack(r.Entries)
	if r.version == VersionManifest {
		out.Entries = nil
	}
	b := append(jsonLine(&out), payload...)
	b = append(fmt.Appendf(nil, "%s %d sha256=%s\n", magic, r.storedVersion(), checksum(b)), b...)
	if len(b) > MaxSize {
		return nil, fmt.Errorf("%w: the register would have %d bytes, at most %d are allowed", ErrTooLarge, len(b), MaxSize)
	}
	r.size = int64(len(b))
	return b, nil
}

// jsonLine is v as JSON, with a line feed at its end. The types of this package always encode.
func jsonLine(v any) []byte {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(v); err != nil {
		panic(err)
	}
	return b.Bytes()
}

func checksum(b []byte) string {
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:])
}

// Decode reads a register and checks all that can be checked without its pages. It fails with
// an [ErrCorrupt] or a *[VersionError].
func Decode(b []byte) (*Register, error) {
	head, rest, ok := bytes.Cut(b, []byte("\n"))
	if !ok {
		return nil, Corrupt("it has no first line")
	}
	version, sum, err := parseHead(string(head))
	if err != nil {
		return nil, err
	}
	if checksum(rest) != sum {
		return nil, Corrupt("its checksum does not match")
	}
	line, payload, ok := bytes.Cut(rest, []byte("\n"))
	if !ok {
		return nil, Corrupt("it has no second line")
	}
	r := &Register{version: version, size: int64(len(b))}
	if err := json.Unmarshal(line, r); err != nil {
		return nil, Corrupt("its second line is not JSON of a register")
	}
	if err := r.check(payload); err != nil {
		return nil, err
	}
	return r, nil
}

func parseHead(head string) (version int, sum string, err error) {
	fields := strings.Split(head, " ")
	if fields[0] != magic || len(fields) < 2 {
		return 0, "", Corrupt("it does not begin with " + magic)
	}
	version, err = strconv.Atoi(fields[1])
	switch {
	case err != nil || version < 1:
		return 0, "", Corrupt("it has no version")
	case version > VersionPublishing:
		return 0, "", &VersionError{Version: version}
	}
	sum, ok := strings.CutPrefix(fields[len(fields)-1], "sha256=")
	if !ok || len(fields) != 3 {
		return 0, "", Corrupt("it has no checksum")
	}
	return version, sum, nil
}

// check validates a decoded register, and fills in its entries' inline values from payload.
func (r *Register) check(payload []byte) error {
	if err := r.checkRecords(); err != nil {
		return err
	}
	switch {
	case r.Fence < 1 || r.Seq < 1 || r.Holder == "" || r.Write == "" || r.Resource == "":
		return Corrupt("a field is missing")
	case len(r.History) > MaxHistory || int64(len(r.History)) >= r.Seq:
		return Corrupt("its history is too long")
	case !r.fitsVersion(payload):
		return Corrupt("its version is not that of its content")
	case r.Manifest != nil && !r.Manifest.valid(r.Fence), r.Log != nil && !r.Log.valid(r.Fence):
		return Corrupt("it refers to a page by a wrong name or size")
	}
	if err := checkDropped(r.Dropped); err != nil {
		return err
	}
	return unpack(r.Entries, r.Fence, payload, r.Manifest != nil)
}

func (r *Register) fitsVersion(payload []byte) bool {
	switch r.version {
	case VersionInline:
		return r.Manifest == nil && r.Log == nil
	case VersionManifest:
		return r.Manifest != nil && r.Log == nil && r.Entries == nil && len(payload) == 0
	}
	return r.Manifest != nil || r.Log != nil
}
