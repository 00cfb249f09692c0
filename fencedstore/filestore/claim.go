package filestore

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/internal/refusals"
)

// Claim implements [fencedstore.Claimer]. It never waits for another holder.
//
// Claim deletes the unfinished files of the resource's older holders; other resources are not
// affected. It frees a file's disk space even if a hung writer still has the file open. This needs
// write permission on the file, which may be lacking if the writer is the superuser.
//
// If the disk is too full to record the claim, Claim deletes the unfinished files first. They may
// therefore be gone even if Claim fails.
func (s *Store) Claim(ctx context.Context, f fencedstore.Fence) error {
	if err := checkCall(ctx, f); err != nil {
		return fmt.Errorf("filestore: claim: %w", err)
	}
	if err := s.checkRoot(); err != nil {
		return fmt.Errorf("filestore: claim: %w", err)
	}
	if err := s.claims.check(f); err != nil {
		return fmt.Errorf("filestore: claim: %w", err)
	}
	r := s.records(f.Resource)
	err := s.raiseMark(ctx, r, f)
	if isFull(err) && r.revokeUpTo(ctx, f.ID-1) == nil {
		err = s.raiseMark(ctx, r, f)
	}
	if errors.Is(err, errUncertain) {
		return &fencedstore.UnknownOutcomeError{Op: "claim", Fence: f, Err: err}
	}
	if err != nil {
		return fmt.Errorf("filestore: claim: %w", err)
	}
	s.step("marked")
	err = errors.Join(syncDirs(r.markDir()), r.revokeUpTo(ctx, f.ID-1))
	s.step("revoked")
	_, refusal := r.check(f)
	if refusals.Is(refusal) {
		return refusal
	}
	if err = cmp.Or(err, refusal); err != nil {
		return &fencedstore.UnknownOutcomeError{Op: "claim", Fence: f, Err: err}
	}
	return nil
}

func isFull(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }

func (s *Store) raiseMark(ctx context.Context, r records, f fencedstore.Fence) error {
	for {
		if err := storekit.ContextErr(ctx); err != nil {
			return err
		}
		old, err := r.checkClaimable(f)
		if err != nil || old.matches(f) {
			return err
		}
		s.step("read")
		if old == (mark{}) {
			if err := s.createRecords(r); err != nil {
				return err
			}
			if old, err = r.checkClaimable(f); err != nil || old.matches(f) {
				return err
			}
		}
		next, err := s.startTenure(ctx, r, old, f)
		if err == nil {
			s.claims.add(r, next)
		}
		if !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
}

// startTenure creates a staging directory for f, and changes the mark from old to f. It returns the
// new mark, or fs.ErrNotExist if the mark has changed since the caller read it.
func (s *Store) startTenure(ctx context.Context, r records, old mark, f fencedstore.Fence) (mark, error) {
	next := mark{id: f.ID, holder: storekit.HolderHash(f), nonce: rand.Text()}
	// Create the staging directory before setting the mark. A newer claim stops f's writes by
	// deleting this directory, and could miss it if we created it later.
	err := s.mkdirShared(r.staging(next), access.closedToReaders)
	if err == nil {
		s.step("prepared")
		err = syncDirs(string(r))
	}
	if err == nil {
		err = wrapRenameError(r.swap(ctx, old, next))
	}
	if err != nil {
		_ = os.Remove(r.staging(next)) // best effort; the next claim also removes it
	}
	return next, err
}
