package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/redis/go-redis/v9"
)

type result struct {
	plan     plan
	when     time.Time
	machine  string
	versions string
	rows     []row
}

// note is the footnote of the row for redislock's FenceKey option. The benchmarked version lacks
// that option, so the benchmark sends the same commands itself.
const note = "¹ newer than the version compared: the row runs the same commands, SET NX PX and INCR in one script."

func (r result) markdown() string {
	return fmt.Sprintf("%s%s\n%s\n\n`make compare`, seed %d: %d processes, %d accounts, a TTL of %v; pauses are SIGSTOPs of %v to %v.\n"+
		"%s, on %s.\n%s.\n",
		table(r.rows), unknowns(r.rows), note, r.plan.Seed, workers, accounts, ttl, ttl+beyondLeast, ttl+beyondMost,
		r.when.Format("2006-01-02"), r.machine, r.versions)
}

// These markers enclose the generated section of docs/internals/benchmarks.md.
const (
	begins = "<!-- written by make compare -->\n"
	ends   = "<!-- until here -->\n"
)

var errMarkers = errors.New("the file has no markers for the result")

// save writes the table into the Markdown file at page, and the chart to the file at svg. Either
// path may be empty, to skip that output.
func (r result) save(page, svg string) error {
	if svg != "" {
		if err := os.WriteFile(svg, []byte(chart(r.rows)), 0o644); err != nil {
			return err
		}
	}
	if page == "" {
		return nil
	}
	b, err := os.ReadFile(page)
	if err != nil {
		return err
	}
	before, rest, found := strings.Cut(string(b), begins)
	_, after, closed := strings.Cut(rest, ends)
	if !found || !closed {
		return fmt.Errorf("%s: %w", page, errMarkers)
	}
	return os.WriteFile(page, []byte(before+begins+r.markdown()+ends+after), 0o644)
}

func machine() string {
	model := "an unknown CPU"
	if f, err := os.Open("/proc/cpuinfo"); err == nil {
		defer func() { _ = f.Close() }()
		for lines := bufio.NewScanner(f); lines.Scan(); {
			if name, value, _ := strings.Cut(lines.Text(), ":"); strings.TrimSpace(name) == "model name" {
				model = strings.TrimSpace(value)
				break
			}
		}
	}
	return fmt.Sprintf("%d × %s, %s/%s", runtime.NumCPU(), model, runtime.GOOS, runtime.GOARCH)
}

// compared lists the modules whose versions are printed with the results.
var compared = []string{
	"github.com/bsm/redislock", "github.com/go-redsync/redsync/v4", "github.com/redis/rueidis",
	"github.com/redis/go-redis/v9", "github.com/jackc/pgx/v5",
}

func versions(ctx context.Context, s *servers) (text string, err error) {
	rdb := redis.NewClient(&redis.Options{Addr: s.redis.DirectAddr()})
	defer func() { err = errors.Join(err, rdb.Close()) }()
	info, err := rdb.Info(ctx, "server").Result()
	if err != nil {
		return "", err
	}
	_, rest, _ := strings.Cut(info, "redis_version:")
	redisVersion, _, _ := strings.Cut(rest, "\r\n")
	conn, err := pgx.Connect(ctx, s.postgres.DirectURL("postgres"))
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, conn.Close(ctx)) }()
	var pg string
	if err := conn.QueryRow(ctx, "SELECT split_part(current_setting('server_version'), ' ', 1)").Scan(&pg); err != nil {
		return "", err
	}
	list := []string{"Redis " + redisVersion, "Postgres " + pg, "Go " + strings.TrimPrefix(runtime.Version(), "go")}
	if build, ok := debug.ReadBuildInfo(); ok {
		for _, path := range compared {
			list = append(list, versionOf(build, path))
		}
	}
	return strings.Join(list, ", "), nil
}

func versionOf(build *debug.BuildInfo, path string) string {
	for _, m := range build.Deps {
		if m.Path == path {
			return strings.TrimPrefix(path, "github.com/") + " " + m.Version
		}
	}
	return strings.TrimPrefix(path, "github.com/") + " (unknown)"
}
