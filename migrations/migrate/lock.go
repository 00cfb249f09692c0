package migrate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"time"

	"github.com/pressly/goose/v3"

	"github.com/fenced-go/fenced/internal/embedded"
	"github.com/fenced-go/fenced/migrations"
)

// The custom SQLSTATEs with which lockSQL aborts a migration. No standard uses class ZF.
const (
	codeBusy    = "ZFM01" // another process holds the migration lock
	codeApplied = "ZFM02" // another process has already applied this migration
)

// lockSQL takes the migration lock at the start of each migration's transaction.
//   - The lock ends with the transaction, so it works behind a pooler.
//   - A busy lock is an error. Waiting would keep a snapshot open, which can block other
//     sessions' work, such as CREATE INDEX CONCURRENTLY.
//   - READ COMMITTED lets the "already applied" check see the previous lock holder's commit.
const lockSQL = `
SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
-- +goose StatementBegin
DO $lock$ BEGIN
  IF current_setting('idle_in_transaction_session_timeout') = '0' THEN
    PERFORM set_config('idle_in_transaction_session_timeout', '1min', true);
  END IF;
  IF NOT pg_try_advisory_xact_lock(%[1]d) THEN
    RAISE EXCEPTION 'another process migrates' USING ERRCODE = '%[2]s';
  END IF;
  IF EXISTS (SELECT FROM %[3]s WHERE version_id = %[4]d AND is_applied) THEN
    RAISE EXCEPTION 'another process has applied this step' USING ERRCODE = '%[5]s';
  END IF;
END $lock$;
-- +goose StatementEnd
`

// lockingFS inserts lockSQL into each migration file that is opened.
type lockingFS struct{ fs.FS }

// Open implements fs.FS.
func (l lockingFS) Open(name string) (fs.File, error) {
	f, err := l.FS.Open(name)
	if err != nil || !strings.HasSuffix(name, ".sql") {
		return f, err
	}
	data, err := io.ReadAll(f)
	if err == nil {
		data, err = withLock(name, data)
	}
	if err != nil {
		return nil, errors.Join(&fs.PathError{Op: "open", Path: name, Err: err}, f.Close())
	}
	return lockingFile{f, bytes.NewReader(data)}, nil
}

type lockingFile struct {
	fs.File
	text *bytes.Reader
}

// Read implements fs.File.
func (f lockingFile) Read(p []byte) (int, error) { return f.text.Read(p) }

func withLock(name string, data []byte) ([]byte, error) {
	version, err := goose.NumericComponent(name)
	if err != nil {
		return nil, err
	}
	const up = "-- +goose Up\n"
	text := embedded.WithLF(string(data))
	// A comment in migration 2 has an ellipsis, which databases in encodings such as LATIN1 refuse.
	text = strings.ReplaceAll(text, "…", "...")
	if !strings.Contains(text, up) || strings.Contains(text, "NO TRANSACTION") {
		return nil, errors.New("it has no Up part, or one without a transaction to lock in")
	}
	lock := fmt.Sprintf(lockSQL, LockID, codeBusy, migrations.TableName, version, codeApplied)
	return []byte(strings.Replace(text, up, up+lock, 1)), nil
}

// retryWhileBusy calls up, and retries if another process holds the migration lock or has just
// applied the same migration. until is the deadline for retries.
func retryWhileBusy(ctx context.Context, until time.Time, up func() ([]*goose.MigrationResult, error)) ([]*goose.MigrationResult, error) {
	poll := time.NewTicker(lockPoll)
	defer poll.Stop()
	var all []*goose.MigrationResult
	for {
		done, err := up()
		if partial, ok := errors.AsType[*goose.PartialError](err); ok {
			done = partial.Applied
		}
		all = append(all, done...)
		applied := isCode(err, codeApplied)
		retryable := applied || isCode(err, codeBusy)
		if !retryable || time.Now().After(until) {
			return all, err
		}
		if applied { // another process applied this migration, so go on to the next at once
			continue
		}
		select {
		case <-poll.C:
		case <-ctx.Done():
			return all, errors.Join(err, context.Cause(ctx))
		}
	}
}

func isCode(err error, code string) bool {
	if pgdriver, ok := errors.AsType[interface {
		error
		Field(letter byte) string
	}](err); ok {
		return pgdriver.Field('C') == code
	}
	state, ok := errors.AsType[interface {
		error
		SQLState() string
	}](err)
	return ok && state.SQLState() == code
}
