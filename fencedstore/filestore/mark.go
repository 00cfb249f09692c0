package filestore

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/guard"
)

const (
	recordsName = ".fenced"
	// listTries bounds how often a mark is listed before it counts as damaged. A listing is
	// not atomic: during a claim it can show both names, or neither.
	listTries = 20
)

// The first field of a mark's name.
const (
	format1 = "1"
	// formatForgotten is unknown to 0.2.0, whose claims would not revoke the trash directory.
	formatForgotten = "forgotten"
)

// mark is a resource's newest claim. It is stored as the name of a file.
type mark struct {
	id        int64  // 0 before the first claim
	holder    string // guard.HolderHash
	nonce     string // keeps a late copy of a claim from creating a revoked staging directory again
	forgotten bool   // Forget is removing the records
}

// name is FORMAT.ID.HOLDER.NONCE.CRC.
func (m mark) name() string {
	format := format1
	if m.forgotten {
		format = formatForgotten
	}
	s := format + "." + strconv.FormatInt(m.id, 10) + "." + m.holder + "." + m.nonce
	return s + "." + strconv.FormatUint(uint64(crc32.ChecksumIEEE([]byte(s))), 16)
}

func parseMark(name string) (mark, bool) {
	fields := strings.Split(name, ".")
	if len(fields) != 5 {
		return mark{}, false
	}
	id, err := strconv.ParseInt(fields[1], 10, 64)
	m := mark{id: id, holder: fields[2], nonce: fields[3], forgotten: fields[0] == formatForgotten}
	return m, err == nil && id >= 0 && m.name() == name
}

func (m mark) matches(f fencedstore.Fence) bool {
	return m.id == f.ID && m.holder == guard.HolderHash(f)
}

// read returns the mark, which is zero for a resource that was never claimed.
func (r records) read() (mark, error) {
	for try := 0; ; try++ {
		names, err := listDir(r.markDir())
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
			if _, err = os.Lstat(string(r)); errors.Is(err, fs.ErrNotExist) {
				return mark{}, nil
			}
		}
		if err != nil {
			return mark{}, fmt.Errorf("read %q: %w", r.markDir(), err)
		}
		if len(names) == 1 {
			if m, ok := parseMark(names[0]); ok {
				return m, nil
			}
		}
		if try == listTries {
			return mark{}, &CorruptError{Path: string(r), Reason: fmt.Sprintf("want one mark of format 1, found %q", names)}
		}
		<-time.After(time.Duration(try) * 100 * time.Microsecond)
	}
}

// admit returns the mark if f is the newest claim or could become it, and otherwise the refusal.
// The floor is read after the mark, so it is current for as long as the mark has its name.
func (r records) admit(f fencedstore.Fence) (mark, error) {
	m, err := r.read()
	switch {
	case err != nil || m.matches(f):
		return m, err
	case m.id == 0 || m.forgotten:
		floor, err := r.floor().read()
		if newest := max(floor.id, m.id); err == nil && f.ID <= newest {
			err = &fencedstore.StaleError{Fence: f, Newest: newest}
		}
		return m, err
	case m.id >= f.ID:
		return m, guard.Refusal(f, m.id)
	}
	return m, nil
}

// check returns the mark if f is the newest claim, and otherwise the refusal.
func (r records) check(f fencedstore.Fence) (mark, error) {
	m, err := r.admit(f)
	if err == nil && !m.matches(f) {
		err = guard.Refusal(f, m.id)
	}
	return m, err
}

// swap is a compare-and-swap: names never repeat, so it returns fs.ErrNotExist if old is no
// longer the mark. A Forget that has left old can no longer move r afterwards.
func (r records) swap(ctx context.Context, old, next mark) error {
	if old.forgotten {
		if err := removeDir(ctx, r.trash(old)); err != nil {
			return err
		}
	}
	preserve(r.markFile(old))
	return os.Rename(r.markFile(old), r.markFile(next))
}
