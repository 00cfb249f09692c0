package postgres

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/fenced-go/fenced/fencedstore"
)

// FencesError says that a list of fences cannot be guarded together. It matches
// [fencedstore.ErrInvalidFence]: nothing was sent.
type FencesError struct {
	// Resource is the one that is named twice; "" when the list is empty.
	Resource string
	// Reason says what is wrong.
	Reason string
}

func (e *FencesError) Error() string { return "postgres: invalid fences: " + e.Reason }

// Unwrap returns the same as a *[fencedstore.InvalidFenceError].
func (e *FencesError) Unwrap() error {
	reason := "is named twice"
	if e.Resource == "" {
		reason = "is not named"
	}
	return &fencedstore.InvalidFenceError{Field: "Resource", Reason: reason}
}

// fences guard one transaction.
type fences struct {
	// all is empty for a call that has no fence. The first names the call in errors.
	all []fencedstore.Fence
	// optional counts the last fences of all that apply only if they were claimed here.
	optional int
}

func oneFence(f fencedstore.Fence) fences { return fences{all: []fencedstore.Fence{f}} }

func (fs fences) none() bool { return len(fs.all) == 0 }

func (fs fences) first() fencedstore.Fence { return fs.all[0] }

// maxSmallSet is the most fences for which guard_many takes two locks each. For more it takes one.
const maxSmallSet = 32

func (fs fences) large() bool { return len(fs.all) > maxSmallSet }

// required counts the fences that must have been claimed.
func (fs fences) required() int { return len(fs.all) - fs.optional }

// contextFences returns the fences of ctx, unvalidated. isHere reports whether a store is
// known to be this database. An outer fence that was claimed there is required: the loss
// of its claim must not pass for a fence that does not apply.
func contextFences(ctx context.Context, isHere func(fencedstore.Claimer) bool) fences {
	inner, outer := fencedstore.Tenures(ctx)
	var required, optional []fencedstore.Fence
	for _, t := range inner {
		required = append(required, t.Fence)
	}
	for _, t := range outer {
		if t.Lease != nil && slices.ContainsFunc(t.Lease.Stores(), isHere) {
			required = append(required, t.Fence)
		} else {
			optional = append(optional, t.Fence)
		}
	}
	return fences{all: append(required, optional...), optional: len(optional)}
}

// newFences copies and checks what a caller gave.
func newFences(given []fencedstore.Fence) (fences, error) {
	if len(given) == 0 {
		return fences{}, &FencesError{Reason: "the list is empty"}
	}
	seen := make(map[string]fencedstore.Fence, len(given))
	for _, f := range given {
		if err := f.Validate(); err != nil {
			return fences{}, err
		}
		if other, twice := seen[f.Resource]; twice {
			reason := fmt.Sprintf("%v is named twice", f)
			if other != f {
				reason = fmt.Sprintf("%v and %v have the same resource", other, f)
			}
			return fences{}, &FencesError{Resource: f.Resource, Reason: reason}
		}
		seen[f.Resource] = f
	}
	return fences{all: slices.Clone(given)}, nil
}

// begun is what every call checks before it sends anything.
func (fs fences) begun(ctx context.Context, op string) error {
	for _, f := range fs.all {
		if err := begun(ctx, op, f); err != nil {
			return err
		}
	}
	return nil
}

// refused turns err of the guard into a refusal of the fence that the server refused.
func (fs fences) refused(err error) error {
	resource := refusedResource(err)
	err = unready(err)
	for _, f := range fs.all {
		if encodeResource(f.Resource) == resource {
			return refused(f, err)
		}
	}
	return refused(fs.first(), err)
}

// refusedResource is the resource that guard_many names in the error's field
// for a constraint.
func refusedResource(err error) string {
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok {
		return pg.ConstraintName
	}
	return field(err, 'n')
}

// statement is SQL of this package with its arguments.
type statement struct {
	sql  string
	args []any
}

// guard returns the statements that guard a transaction by fs. The first is a SELECT. A
// left of 0 means no bound on how long the transaction may be idle.
func (fs fences) guard(left time.Duration) []statement {
	if len(fs.all) == 1 {
		return []statement{{guardSQL, guardArgs(fs.first(), left)}}
	}
	args := append(arrayArgs(fs.all), milliseconds(left))
	if fs.optional == 0 {
		return []statement{{guardManySQL, args}}
	}
	block := guardOptionalSQL
	if fs.large() {
		block = guardOptionalLargeSQL
	}
	return []statement{{guardOptionalArgsSQL, append(args, int64(fs.required()))}, {sql: block}}
}

// arrayArgs are the resources, IDs and holders of fs as three parameters.
func arrayArgs(fs []fencedstore.Fence) []any {
	resources, ids, holders := make([]string, len(fs)), make([]string, len(fs)), make([]string, len(fs))
	for i, f := range fs {
		resources[i] = encodeResource(f.Resource)
		ids[i] = strconv.FormatInt(f.ID, 10)
		holders[i] = `\x` + hex.EncodeToString([]byte(f.Holder))
	}
	return []any{arrayLiteral(resources), arrayLiteral(ids), secret{arrayLiteral(holders)}}
}

func queueAll(b *pgx.Batch, statements []statement) {
	for _, st := range statements {
		b.Queue(st.sql, st.args...)
	}
}

var inArray = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

// arrayLiteral is an array as text, which every driver can send.
func arrayLiteral(elements []string) string {
	var b strings.Builder
	for i, e := range elements {
		if i > 0 {
			b.WriteByte(',')
		}
		b.WriteString(`"` + inArray.Replace(e) + `"`)
	}
	return "{" + b.String() + "}"
}
