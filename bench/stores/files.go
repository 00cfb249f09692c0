package main

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"runtime"

	"github.com/fenced-go/fenced/bench/internal/rounds"
	"github.com/fenced-go/fenced/fencedstore/filestore"
)

func compareFiles(ctx context.Context, p *rounds.Program) (err error) {
	dir, err := os.MkdirTemp("", "fenced-bench-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	s, err := filestore.Open(dir, nil)
	if err == nil {
		err = s.Claim(ctx, fence)
	}
	if err != nil {
		return err
	}
	data := make([]byte, 4<<10)
	r, err := p.Compare(ctx, plan(p, "replace a file of 4 KiB", 1),
		rounds.Variant{Name: "bare", Do: func(context.Context, int) error { return replaceFile(dir, data) }},
		rounds.Variant{Name: "fenced", Do: func(ctx context.Context, _ int) error { return s.WriteFile(ctx, fence, "fenced", data) }},
	)
	if err != nil {
		return err
	}
	p.Report.AtMost("file_4k_vs_bare_p50", r.Ratio(rounds.P50, "fenced", "bare"), 1.2)

	small, errSmall := streamAllocation(ctx, s, 1<<20)
	large, errLarge := streamAllocation(ctx, s, 1<<30)
	p.Printf("bytes allocated to stream a file: %.0f for 1 MiB, %.0f for 1 GiB\n", small, large)
	growth := large / small
	p.Report.AtMost("file_memory_1g_vs_1m", rounds.Spread{Low: growth, Mid: growth, High: growth}, 1.2)
	return errors.Join(errSmall, errLarge)
}

// replaceFile is the usual durable write: temp file, fsync, rename, fsync of the directory.
func replaceFile(dir string, data []byte) error {
	f, err := os.CreateTemp(dir, "")
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	if err := errors.Join(err, f.Sync(), f.Close(), os.Rename(f.Name(), filepath.Join(dir, "bare"))); err != nil {
		return err
	}
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

func streamAllocation(ctx context.Context, s *filestore.Store, size int) (bytes float64, err error) {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	err = s.WriteStream(ctx, fence, "large", func(w io.Writer) (err error) {
		chunk := make([]byte, 64<<10)
		for n := 0; n < size && err == nil; n += len(chunk) {
			_, err = w.Write(chunk)
		}
		return err
	})
	runtime.ReadMemStats(&after)
	return float64(after.TotalAlloc - before.TotalAlloc), err
}
