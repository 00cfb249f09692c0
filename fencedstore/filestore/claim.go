package filestore

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/guard"
)

// Claim implements [fencedstore.Claimer]. It waits for no other holder, and deletes the
// unfinished files of older ones.
func (s *Store) Claim(ctx context.Context, f fencedstore.Fence) error {
	r := s.records(f.Resource)
	if err := s.raiseMark(ctx, r, f); err != nil {
		return fmt.Errorf("filestore: claim: %w", err)
	}
	s.step("marked")
	if err := errors.Join(syncDirs(r.markDir()), r.revokeBelow(ctx, f.ID)); err != nil {
		return &fencedstore.UnknownOutcomeError{Op: "claim", Fence: f, Err: err}
	}
	s.step("revoked")
	_, err := r.check(f)
	return err
}

func (s *Store) raiseMark(ctx context.Context, r records, f fencedstore.Fence) error {
	for {
		if err := guard.Ready(ctx, f); err != nil {
			return err
		}
		old, err := r.read()
		if err != nil || old.matches(f) {
			return err
		}
		if old.id >= f.ID {
			return guard.Refusal(f, old.id)
		}
		s.step("read")
		if old.id == 0 {
			if err := s.createRecords(r); err != nil {
				return err
			}
		}
		next := mark{id: f.ID, holder: guard.HolderHash(f), nonce: rand.Text()}
		if err := s.swapMark(r, old, next); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
}

// swapMark is a compare-and-swap: names never repeat, so it returns fs.ErrNotExist if old is no
// longer the mark. The staging directory comes first, so that every later claim finds it.
func (s *Store) swapMark(r records, old, next mark) error {
	if err := os.Mkdir(r.staging(next), s.dirMode); err != nil {
		return err
	}
	s.step("prepared")
	err := syncDirs(string(r))
	if err == nil {
		err = os.Rename(r.markFile(old), r.markFile(next))
	}
	if err != nil {
		_ = os.Remove(r.staging(next)) // or the next claim does
	}
	return err
}

// createRecords creates r with the zero mark, unless it exists. r is never empty, so only one
// creator's rename succeeds.
func (s *Store) createRecords(r records) error {
	parent := filepath.Dir(string(r))
	if err := os.Mkdir(parent, s.dirMode); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	draft := records(parent + "/new." + rand.Text())
	defer func() { _ = os.RemoveAll(string(draft)) }()
	if err := os.MkdirAll(draft.markDir(), s.dirMode); err != nil {
		return err
	}
	if err := os.WriteFile(draft.markFile(mark{}), nil, s.fileMode); err != nil {
		return err
	}
	if err := syncDirs(draft.markDir(), string(draft)); err != nil {
		return err
	}
	if err := os.Rename(string(draft), string(r)); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return syncDirs(parent, s.root)
}

// revokeBelow removes the staging directories of all lower IDs, since an earlier claim may have
// died before it got here.
func (r records) revokeBelow(ctx context.Context, id int64) error {
	names, err := listDir(string(r))
	if err != nil {
		return err
	}
	for _, name := range names {
		digits, _, _ := strings.Cut(name, ".")
		if older, err := fencedstore.ParseID(digits); err == nil && older < id {
			if err := revoke(ctx, string(r)+"/"+name); err != nil {
				return err
			}
		}
	}
	return nil
}

// revoke removes a staging directory. Renaming it would not stop a rename that has already
// resolved its path. Only writes that passed their check can add entries, so the loop ends.
func revoke(ctx context.Context, staging string) error {
	for ctx.Err() == nil {
		if err := os.RemoveAll(staging); !errors.Is(err, syscall.ENOTEMPTY) {
			return err
		}
	}
	return guard.ContextErr(ctx)
}
