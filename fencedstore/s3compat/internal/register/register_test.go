package register

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

var testFence = fencedstore.Fence{Resource: "invoices/2026", ID: 1<<53 + 1, Holder: "h"}

func inlineEntry(value string) *Entry {
	return &Entry{Fence: 1, Size: int64(len(value)), SHA256: checksum([]byte(value)), At: "t", Value: []byte(value)}
}

func sample() *Register {
	var e *Register
	for range MaxHistory + 3 {
		e = e.next(testFence, time.Unix(1, 0))
	}
	e.Entries = map[string]*Entry{
		"b": inlineEntry("bytes\x00\n\xff"), "a": inlineEntry(""), "c <&> é": inlineEntry("third"),
		"data": {Fence: 5, Size: 1 << 40, ETag: "x-3", At: "t", Data: "d/00000000000000000005/000000000001-A", Type: "text/csv", Metadata: map[string]string{"k": "v"}},
	}
	e.Dropped = []Dropped{{Data: "d/00000000000000000004/000000000001-A", At: e.At}}
	return e
}

var sampleRef = Ref{Data: "d/00000000000000000005/000000000001-M", Size: 5, SHA256: strings.Repeat("0", 64)}

// spilled returns a register whose entries are in a separate manifest object.
func spilled() *Register {
	e := sample()
	e.Entries, e.Manifest, e.version = nil, new(sampleRef), VersionManifest
	return e
}

// paged returns a register that uses every feature of format version 3.
func paged() *Register {
	e := sample()
	e.Entries["deleted"] = nil
	e.Manifest, e.Log, e.Collected, e.version = new(sampleRef), &LogRef{sampleRef, 60}, 7, VersionPaged
	return e
}

func mustEncode(tb testing.TB, e *Register) []byte {
	tb.Helper()
	b, err := e.encode()
	if err != nil {
		tb.Fatal(err)
	}
	return b
}

func TestRegisterComesBackAsItWas(t *testing.T) {
	t.Parallel()
	for _, want := range []*Register{sample(), spilled(), paged(), publishing(sample()), publishing(spilled()), publishing(paged())} {
		b := mustEncode(t, want)
		got, err := Decode(b)
		if err != nil {
			t.Fatal(err)
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
		if again := mustEncode(t, got); !bytes.Equal(again, b) {
			t.Error("the bytes are others when written again")
		}
	}
}

// Other programs rely on the documented format: a header line, a JSON line with numbers as strings,
// and then the inline values in key order.
func TestRegisterIsReadableByOthers(t *testing.T) {
	t.Parallel()
	b := string(mustEncode(t, sample()))
	head, rest, _ := strings.Cut(b, "\n")
	sum := sha256.Sum256([]byte(rest))
	if want := "fenced-register 1 sha256=" + hex.EncodeToString(sum[:]); head != want {
		t.Errorf("first line: got %s, want %s", head, want)
	}
	line, payload, _ := strings.Cut(rest, "\n")
	if want := "bytes\x00\n\xffthird"; payload != want {
		t.Errorf("payload: got %q, want %q", payload, want)
	}
	for _, want := range []string{
		`"resource":"invoices%2F2026"`, `"fence":"9007199254740993"`, `"seq":"67"`, `"c <&> é":`, `"offset":"8"`, `"size":"1099511627776"`,
	} {
		if !strings.Contains(line, want) {
			t.Errorf("%s is not in %s", want, line)
		}
	}
	if strings.Contains(line, `"holder":"h"`) {
		t.Error("the holder is shown")
	}
}

func TestHistoryIsARing(t *testing.T) {
	t.Parallel()
	var e *Register
	writes := map[int64]string{}
	for seq := int64(1); seq <= 3*MaxHistory; seq++ {
		e = e.next(testFence, time.Unix(1, 0))
		writes[seq] = e.Write
		if e.Seq != seq {
			t.Fatalf("got version %d, want %d", e.Seq, seq)
		}
		for back := range int64(MaxHistory + 2) {
			got, ok := e.WriteAt(seq - back)
			if want := back <= MaxHistory && seq-back >= 1; ok != want || ok && got != writes[seq-back] {
				t.Fatalf("version %d, %d back: got %s, found %t; want found %t and, if found, %s", seq, back, got, ok, want, writes[seq-back])
			}
		}
		if _, ok := e.WriteAt(seq + 1); ok {
			t.Fatal("the history knows the future")
		}
	}
}

// resigned replaces a substring in the encoded register b, and recomputes the checksum.
func resigned(b []byte, old, with string) []byte {
	head, rest, _ := bytes.Cut(b, []byte("\n"))
	version := VersionInline
	_, _ = fmt.Sscanf(string(head), magic+" %d", &version)
	rest = bytes.Replace(rest, []byte(old), []byte(with), 1)
	sum := sha256.Sum256(rest)
	return append(fmt.Appendf(nil, "%s %d sha256=%x\n", magic, version, sum), rest...)
}

func TestRegisterThatContradictsItselfIsCorrupt(t *testing.T) {
	t.Parallel()
	good := mustEncode(t, sample())
	if _, err := Decode(resigned(good, "seq", "seq")); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string][2]string{
		"no fence":                 {`"fence":"9007199254740993"`, `"fence":"0"`},
		"fence below an entry's":   {`"fence":"9007199254740993"`, `"fence":"4"`},
		"fence as a number":        {`"fence":"9007199254740993"`, `"fence":9007199254740993`},
		"no version":               {`"seq":"67"`, `"seq":"0"`},
		"less versions than known": {`"seq":"67"`, `"seq":"64"`},
		"entry outside":            {`"offset":"8"`, `"offset":"9"`},
		"entry before":             {`"offset":"8"`, `"offset":"-1"`},
		"entry far outside":        {`"offset":"8"`, `"offset":"9223372036854775807"`},
		"negative size":            {`"size":"5"`, `"size":"-5"`},
		"huge size":                {`"size":"5"`, `"size":"9223372036854775807"`},
		"data elsewhere":           {`"data":"d/00000000000000000005/`, `"data":"../00000000000000000005/`},
		"data of a later tenure":   {`"data":"d/00000000000000000005/`, `"data":"d/00000000000000000006/`},
		"dropped data elsewhere":   {`"dropped":[{"data":"d/`, `"dropped":[{"data":"e/`},
		"null entry":               {`"entries":{`, `"entries":{"n":null,`},
		"empty key":                {`"entries":{"a":`, `"entries":{"":`},
		"not JSON":                 {`{`, `[`},
		"other payload":            {"third", "fifth"},
	} {
		if _, err := Decode(resigned(good, c[0], c[1])); !errors.Is(err, ErrCorrupt) {
			t.Errorf("%s: got %v, want ErrCorrupt", name, err)
		}
	}
	elsewhere := mustEncode(t, spilled())
	for name, c := range map[string][2]string{
		"manifest elsewhere":         {`"data":"d/`, `"data":"e/`},
		"manifest of a later tenure": {`"data":"d/00000000000000000005/`, `"data":"d/09000000000000000005/`},
		"huge manifest":              {`"size":"5"`, `"size":"9223372036854775807"`},
		"negative manifest":          {`"size":"5"`, `"size":"-5"`},
		"entries beside it":          {`"manifest":`, `"entries":{},"manifest":`},
		"payload beside it":          {"}\n", "}\nx"},
		"no manifest":                {`"manifest":`, `"manifold":`},
		"two lines":                  {`"manifest":{`, "\"manifest\":{\n"},
	} {
		if _, err := Decode(resigned(elsewhere, c[0], c[1])); !errors.Is(err, ErrCorrupt) {
			t.Errorf("%s: got %v, want ErrCorrupt", name, err)
		}
	}
}

func TestWrongFirstLineIsCorrupt(t *testing.T) {
	t.Parallel()
	as := func(version int, e *Register) string {
		e.version = version
		return string(mustEncode(t, e))
	}
	for name, b := range map[string]string{
		"version 1 with a manifest": as(1, spilled()), "version 2 with a log": as(2, paged()), "version 3 without pages": as(3, sample()),
		"nothing": "", "one line": "fenced-register 1 sha256=0", "no checksum": "fenced-register 1\n{}\n", "version 0": "fenced-register 0 sha256=0\n{}\n",
		"something else": "hello\n", "version x": "fenced-register x sha256=0\n{}\n", "more on the first line": "fenced-register 1 more sha256=0\n{}\n",
	} {
		if _, err := Decode([]byte(b)); !errors.Is(err, ErrCorrupt) {
			t.Errorf("%s: got %v, want ErrCorrupt", name, err)
		}
	}
}

func TestNamesAreOneSafeSegment(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("x", 500)
	seen := map[string]string{}
	for _, name := range []string{
		"invoices", "a/b", "a%2Fb", "..", ".", "...", ".hidden", "a.b", "~", "é", "\x00\xff", "A", "a", " ", long, long + "y", strings.Repeat("/", 512), "register", "d",
	} {
		got := Segment(name)
		if strings.ContainsAny(got, "/\\ \x00") || strings.HasPrefix(got, ".") || got == "" || len(got) > 200 {
			t.Errorf("%q: got %q, want 1 to 200 bytes without a slash, backslash, space, NUL or leading dot", name, got)
		}
		if other, ok := seen[got]; ok {
			t.Errorf("%q and %q are both %q", name, other, got)
		}
		seen[got] = name
		if back, ok := Unescape(Escape(name)); !ok || back != name || !strings.HasPrefix(got, SegmentPrefix(name)) {
			t.Errorf("%q comes back as %q, or is not listed under %q", name, back, SegmentPrefix(name))
		}
	}
}

func FuzzDecode(f *testing.F) {
	good := mustEncode(f, sample())
	f.Add(good)
	f.Add(mustEncode(f, (*Register)(nil).next(testFence, time.Unix(1, 0))))
	f.Add(mustEncode(f, spilled()))
	f.Add(mustEncode(f, paged()))
	f.Add(mustEncode(f, publishing(sample())))
	f.Add(mustEncode(f, publishing(spilled())))
	f.Add(mustEncode(f, publishing(paged())))
	f.Add([]byte("fenced-register 5 \n"))
	f.Add([]byte("fenced-register 1 sha256=\n{}\n"))
	f.Fuzz(func(t *testing.T, b []byte) {
		for _, b := range [][]byte{b, resigned(b, "", "")} {
			e, err := Decode(b)
			if err != nil {
				if _, later := errors.AsType[*VersionError](err); e != nil || !errors.Is(err, ErrCorrupt) && !later {
					t.Fatalf("got %v, %v; want no register, and ErrCorrupt or a VersionError", e, err)
				}
				continue
			}
			again, err := e.encode()
			if errors.Is(err, ErrTooLarge) {
				continue
			}
			back, err := Decode(again)
			if err != nil {
				t.Fatalf("written again it is %v", err)
			}
			if back.Fence != e.Fence || back.Seq != e.Seq || !maps.EqualFunc(back.Entries, e.Entries, func(a, b *Entry) bool { return a == b || bytes.Equal(a.Value, b.Value) }) {
				t.Fatalf("got %+v, want %+v", back, e)
			}
			if !maps.EqualFunc(back.Publishing, e.Publishing, func(a, b *Record) bool { return bytes.Equal(jsonLine(a), jsonLine(b)) }) {
				t.Fatalf("got the records %+v, want %+v", back.Publishing, e.Publishing)
			}
		}
	})
}

func refOf(b []byte) Ref {
	return Ref{Data: DataName(testFence.ID, 1), Size: int64(len(b)), SHA256: checksum(b)}
}

func samplePages() []*Page {
	return []*Page{
		{items: itemsOf(sample().Entries)},
		{items: []item{{key: "a", child: new(sampleRef)}, {key: "é", child: new(sampleRef)}}},
		{log: &logPage{Dropped: sample().Dropped, Prev: &LogRef{sampleRef, 3}}},
	}
}

func TestPageComesBackAsItWas(t *testing.T) {
	t.Parallel()
	for _, want := range samplePages() {
		b := want.encode()
		if got, err := DecodePage(refOf(b), b); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, %v, want %+v", got, err, want)
		}
	}
}

func TestPageThatContradictsItselfIsCorrupt(t *testing.T) {
	t.Parallel()
	pages := samplePages()
	for name, c := range map[string]struct {
		page      int
		old, with string
	}{
		"tombstone in a leaf":     {0, `{"a":`, `{"n":null,"a":`},
		"keys out of order":       {1, `"key":"a"`, `"key":"ü"`},
		"child elsewhere":         {1, `"data":"d/`, `"data":"../`},
		"child of a later tenure": {1, `"data":"d/00`, `"data":"d/09`},
		"dropped data elsewhere":  {2, `[{"data":"d/`, `[{"data":"e/`},
		"previous page elsewhere": {2, `"prev":{"data":"d/`, `"prev":{"data":"e/`},
	} {
		b := bytes.Replace(pages[c.page].encode(), []byte(c.old), []byte(c.with), 1)
		if _, err := DecodePage(refOf(b), b); !errors.Is(err, ErrCorrupt) {
			t.Errorf("%s: got %v, want ErrCorrupt", name, err)
		}
	}
}

func FuzzDecodePage(f *testing.F) {
	for _, p := range samplePages() {
		f.Add(p.encode())
	}
	f.Add([]byte("null\n"))
	f.Add([]byte("{}\n"))
	f.Add([]byte(`{"k":null}` + "\n"))
	f.Fuzz(func(t *testing.T, b []byte) {
		got, err := DecodePage(refOf(b), b)
		if err != nil {
			if !errors.Is(err, ErrCorrupt) {
				t.Fatalf("got %v, want ErrCorrupt", err)
			}
			return
		}
		again := got.encode()
		if back, err := DecodePage(refOf(again), again); err != nil || len(back.items) != len(got.items) {
			t.Fatalf("written again it is %v, %v", back, err)
		}
	})
}

func FuzzNames(f *testing.F) {
	f.Add("billing%2F2026-12")
	f.Add(DataName(5, 7))
	f.Fuzz(func(t *testing.T, s string) {
		if back, ok := Unescape(Escape(s)); !ok || back != s {
			t.Fatalf("%q comes back as %q", s, back)
		}
		dataSeq(s)
		if DataFence(s) != 0 && (!strings.HasPrefix(s, "d/") || strings.Count(s, "/") != 2) {
			t.Fatalf("%q passes as the name of data", s)
		}
	})
}
