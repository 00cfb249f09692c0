package filestore

import (
	"crypto/sha256"
	"encoding/hex"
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

// mark is a resource's newest claim. It is stored as the name of an empty file.
type mark struct {
	id     int64  // 0 before the first claim
	holder string // guard.HolderHash
	nonce  string // keeps a late copy of a claim from creating a revoked staging directory again
}

// name is 1.ID.HOLDER.NONCE.CRC, where 1 is the version of the format.
func (m mark) name() string {
	s := "1." + strconv.FormatInt(m.id, 10) + "." + m.holder + "." + m.nonce
	return s + "." + strconv.FormatUint(uint64(crc32.ChecksumIEEE([]byte(s))), 16)
}

func parseMark(name string) (mark, bool) {
	fields := strings.Split(name, ".")
	if len(fields) != 5 {
		return mark{}, false
	}
	id, err := strconv.ParseInt(fields[1], 10, 64)
	m := mark{id: id, holder: fields[2], nonce: fields[3]}
	return m, err == nil && id >= 0 && m.name() == name
}

func (m mark) matches(f fencedstore.Fence) bool {
	return m.id == f.ID && m.holder == guard.HolderHash(f)
}

// records is the path of one resource's directory, which holds its mark and staging directories.
type records string

func (s *Store) records(resource string) records {
	sum := sha256.Sum256([]byte(resource))
	return records(s.root + "/" + recordsName + "/" + hex.EncodeToString(sum[:]))
}

func (r records) markDir() string { return string(r) + "/mark" }

func (r records) markFile(m mark) string { return r.markDir() + "/" + m.name() }

func (r records) staging(m mark) string {
	return string(r) + "/" + strconv.FormatInt(m.id, 10) + "." + m.nonce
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

// check returns the mark if f is the newest claim, and otherwise the refusal.
func (r records) check(f fencedstore.Fence) (mark, error) {
	m, err := r.read()
	if err == nil && !m.matches(f) {
		err = guard.Refusal(f, m.id)
	}
	return m, err
}
