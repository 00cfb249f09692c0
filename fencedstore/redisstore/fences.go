package redisstore

import (
	"context"
	"errors"
	"fmt"
	"reflect"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
)

// fences returns the fences that a write with f must check: f, and those of the other locks in ctx.
func (s *Store) fences(ctx context.Context, f fencedstore.Fence) txguard.Fences {
	return txguard.Database{Package: pkg, IsHere: s.isHere}.Given(ctx, f)
}

// isHere reports whether c is known to keep its marks in the same place as s: c is s, or a Store
// with the same client and prefix.
func (s *Store) isHere(c fencedstore.Claimer) bool {
	other, ok := c.(*Store)
	return ok && (other == s || (other.prefix == s.prefix && reflect.ValueOf(s.client).Comparable() && other.client == s.client))
}

// splitByTag partitions fs by whether a fence has the same hash tag as the first one.
func (s *Store) splitByTag(fs txguard.Fences) (sameTag txguard.Fences, otherTag []fencedstore.Fence, err error) {
	tag := hashTag(s.markKey(fs.First().Resource))
	for i, f := range fs.All {
		required := i < fs.Required()
		switch {
		case hashTag(s.markKey(f.Resource)) == tag:
			sameTag.All = append(sameTag.All, f)
			if !required {
				sameTag.Optional++
			}
		case required:
			// The write must check f, but on a Cluster its script cannot reach a mark in another
			// hash slot.
			return sameTag, nil, cannotGuard(fs.First(), f)
		default:
			otherTag = append(otherTag, f)
		}
	}
	return sameTag, otherTag, nil
}

func cannotGuard(f, other fencedstore.Fence) error {
	return pkg.Invalid("ctx", fmt.Sprintf("carries %v, which a Cluster cannot guard together with %v: "+
		"give both resources one hash tag, or pass fencedstore.WithoutFences(ctx)", other, f))
}

// checkUnclaimed verifies that a write with f can safely skip the fences in others, which have a
// different hash tag. It fails if this store has a claim for one of those fences, or for a newer
// fence of the same resource.
func (s *Store) checkUnclaimed(ctx context.Context, f fencedstore.Fence, others []fencedstore.Fence) error {
	if len(others) == 0 {
		return nil
	}
	p := s.client.Pipeline()
	marks := make([]*redis.Cmd, len(others))
	// Read through a script, because the client may send plain reads to replicas.
	for i, other := range others {
		marks[i] = p.Eval(ctx, "return redis.call('HGET', KEYS[1], 'mark') or ''", []string{s.markKey(other.Resource)})
	}
	if _, err := p.Exec(ctx); err != nil {
		return err
	}
	for i, other := range others {
		stored, _ := marks[i].Val().(string)
		if stored == formatMark(other) {
			return cannotGuard(f, other)
		}
		if err := markRefusal(other, s.markKey(other.Resource), stored); !errors.Is(err, fencedstore.ErrNotClaimed) {
			return err
		}
	}
	return nil
}

// explainRefusal returns the error that says why Redis refused f. stored is the resource's mark, or
// empty if it has none.
func (s *Store) explainRefusal(ctx context.Context, f fencedstore.Fence, stored string) error {
	key := s.markKey(f.Resource)
	if stored != "" {
		return markRefusal(f, key, stored)
	}
	// Forget may have deleted the mark, so compare f with the highest ID that Forget has deleted.
	// Ignore a failed read: the result only decides between ErrStale and ErrNotClaimed.
	var floorKey, floor string
	_ = s.withSlots(func(slotted bool) (err error) {
		floorKey = s.floorKey(key, slotted)
		floor, err = s.client.Eval(ctx, "return redis.call('GET', KEYS[2]) or ''", []string{key, floorKey}).Text()
		return err
	})
	return floorRefusal(f, floorKey, floor)
}
