package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"

	"github.com/fenced-go/fenced/bench/internal/rounds"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/internal/testenv"
)

var tenKiB = bytes.Repeat([]byte("v"), 10<<10)

type filled struct {
	store *s3compat.Store
	fence fencedstore.Fence
	keys  int
}

func fileKey(i int) string { return fmt.Sprintf("file/%06d", i) }

// fill creates a resource with the given number of keys. To save time, it uploads only one value,
// and copies it to the other keys.
func fill(ctx context.Context, store *s3compat.Store, name string, keys int) (filled, error) {
	r := filled{store, fence(name), keys}
	if err := store.Claim(ctx, r.fence); err != nil {
		return r, err
	}
	return r, store.Update(ctx, r.fence, func(b *s3compat.Batch) error {
		err := b.Put(ctx, fileKey(0), bytes.NewReader(tenKiB), nil)
		for i := 1; err == nil && i < keys; i++ {
			err = b.Copy(fileKey(0), fileKey(i))
		}
		return err
	})
}

func (r filled) put(ctx context.Context, _ int) error {
	return r.store.Put(ctx, r.fence, fileKey(rand.IntN(r.keys)), bytes.NewReader(tenKiB), nil)
}

func (r filled) get(ctx context.Context, reader *s3compat.Store) error {
	o, err := reader.Get(ctx, r.fence.Resource, fileKey(rand.IntN(r.keys)), nil)
	if err != nil {
		return err
	}
	return drain(o.Body)
}

// traffic returns the mean number of bytes transferred per Put and per Get. The parameter reader
// must be a store with no cache.
func (r filled) traffic(ctx context.Context, w *wire, reader *s3compat.Store) (put, get float64, err error) {
	const calls = 110 // about as many Puts as the store buffers before it rewrites index pages
	for range calls {
		before := w.bytes.Load()
		err := r.put(ctx, 0)
		between := w.bytes.Load()
		if err = errors.Join(err, r.get(ctx, reader)); err != nil {
			return 0, 0, err
		}
		put, get = put+float64(between-before)/calls, get+float64(w.bytes.Load()-between)/calls
	}
	return put, get, nil
}

func growth(ctx context.Context, p *rounds.Program, server *testenv.S3) error {
	api, w := connect(server, 0)
	store, err := s3compat.Open(ctx, api, server.Bucket, nil)
	if err != nil {
		return err
	}
	reader, err := s3compat.Open(ctx, api, server.Bucket, &s3compat.Options{ReadOnly: true, CacheSize: -1})
	if err != nil {
		return err
	}
	sizes := []int{100, 10_000, 100_000}
	resources := make([]filled, len(sizes))
	for i, keys := range sizes {
		if resources[i], err = fill(ctx, store, fmt.Sprint("keys-", keys), keys); err != nil {
			return err
		}
	}
	puts, gets := make([][]float64, len(sizes)), make([][]float64, len(sizes))
	for range rounds.Pick(p, 9, 2) {
		for _, i := range p.Perm(len(sizes)) {
			put, get, err := resources[i].traffic(ctx, w, reader)
			if err != nil {
				return err
			}
			puts[i], gets[i] = append(puts[i], put), append(gets[i], get)
		}
	}
	p.Printf("\nbytes of one call with 10 KiB\n\n")
	for i, keys := range sizes {
		p.Printf("%7d keys  put %6.0f  uncached get %6.0f\n", keys, rounds.SpreadOf(puts[i]).Mid, rounds.SpreadOf(gets[i]).Mid)
	}
	p.Report.AtMost("put_bytes_10000_vs_100_keys", ratios(puts[1], puts[0]), 3)
	p.Report.AtMost("get_bytes_10000_vs_100_keys", ratios(gets[1], gets[0]), 3)
	return nil
}

func ratios(of, base []float64) rounds.Spread {
	list := make([]float64, len(of))
	for i := range of {
		list[i] = of[i] / base[i]
	}
	return rounds.SpreadOf(list)
}
