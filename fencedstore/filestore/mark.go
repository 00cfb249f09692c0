package filestore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/internal/refusals"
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
	holder    string // storekit.HolderHash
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

// parseMarks returns the marks, the highest first. It fails unless that ID has exactly one holder.
func parseMarks(names []string) ([]mark, bool) {
	marks := make([]mark, len(names))
	for i, name := range names {
		var ok bool
		if marks[i], ok = parseMark(name); !ok {
			return nil, false
		}
	}
	slices.SortFunc(marks, func(a, b mark) int { return cmp.Or(cmp.Compare(b.id, a.id), cmp.Compare(b.nonce, a.nonce)) })
	isRival := func(m mark) bool { return m.id == marks[0].id && m.holder != marks[0].holder }
	return marks, len(marks) > 0 && !slices.ContainsFunc(marks, isRival)
}

func (m mark) matches(f fencedstore.Fence) bool {
	return m.id == f.ID && m.holder == storekit.HolderHash(f)
}

// read returns the mark, which is zero for a resource that was never claimed.
func (r records) read() (mark, error) {
	m, _, err := r.readAll()
	return m, err
}

// readAll also returns the lower marks, which are there after a backup was copied over r.
func (r records) readAll() (highest mark, lower []mark, _ error) {
	for try := 0; ; try++ {
		names, err := listDir(r.markDir())
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
			if _, err = os.Lstat(string(r)); errors.Is(err, fs.ErrNotExist) {
				return mark{}, nil, nil
			}
		}
		if err != nil {
			return mark{}, nil, fmt.Errorf("read %q: %w", r.markDir(), err)
		}
		if marks, ok := parseMarks(names); ok {
			return marks[0], marks[1:], nil
		}
		if try == listTries {
			return mark{}, nil, &CorruptError{Path: string(r), Reason: fmt.Sprintf("want a highest mark, and only marks of format 1, found %q", names)}
		}
		time.Sleep(time.Duration(try) * 100 * time.Microsecond)
	}
}

// checkClaimable returns the mark if f is the newest claim or could become it, and otherwise the refusal.
// The floor is read after the mark, so it is current for as long as the mark has its name.
func (r records) checkClaimable(f fencedstore.Fence) (mark, error) {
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
		return m, refusals.New(f, m.id)
	}
	return m, nil
}

// check returns the mark if f is the newest claim, and otherwise the refusal.
func (r records) check(f fencedstore.Fence) (mark, error) {
	m, err := r.checkClaimable(f)
	if err == nil && !m.matches(f) {
		err = refusals.New(f, m.id)
	}
	return m, err
}

// swap is a compare-and-swap: names never repeat, so it returns fs.ErrNotExist if old is no
// longer the mark. A Forget that has left old can no longer move r afterwards.
func (r records) swap(ctx context.Context, old, next mark) error {
	if err := r.removeLower(ctx, old); err != nil {
		return err
	}
	if old.forgotten {
		if err := removeDir(ctx, r.trash(old)); err != nil {
			return err
		}
	}
	protectFromCleanup(r.markFile(old))
	return os.Rename(r.markFile(old), r.markFile(next))
}

// removeLower deletes the marks below m, or returns fs.ErrNotExist if m is no longer the mark.
// Otherwise a listing that misses m while it is renamed would find one of them.
func (r records) removeLower(ctx context.Context, m mark) error {
	highest, lower, err := r.readAll()
	if err != nil {
		return err
	}
	if highest != m {
		return fs.ErrNotExist
	}
	for _, other := range lower {
		if _, err := os.Lstat(r.markFile(m)); err != nil { // other may be the new name of m
			return err
		}
		if err := errors.Join(revoke(ctx, r.staging(other)), removeDir(ctx, r.trash(other))); err != nil {
			return err
		}
		if err := os.Remove(r.markFile(other)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}
