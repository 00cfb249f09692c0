package release_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

// runUntilSuccess returns when Every reports a success. due is zero if the job has not run.
func runUntilSuccess(t *testing.T, rdb *redis.Client, job fencedlock.Job) (due, succeeded time.Time) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	hooks := &fencedlock.Hooks{JobSucceeded: func(_ context.Context, _ string, _ fencedlock.Job, _, at time.Time) {
		succeeded = at
		cancel()
	}}
	locker, err := fencedlock.New(rdb, &fencedlock.Options{Label: "today", Hooks: hooks})
	check(t, err)
	defer func() { _ = locker.Close() }()
	err = locker.Every(ctx, "a{b}", job, nil, func(_ context.Context, _ fencedstore.Fence, d time.Time) error {
		due = d
		return nil
	})
	wantError(t, "Every", err, context.Canceled)
	return due, succeeded
}

// Replicas of different releases share their successes only if they agree on these keys.
func TestJobRecordsOfFormat1AreWrittenAndRead(t *testing.T) {
	t.Parallel()
	rdb := redis.NewClient(&redis.Options{Addr: testenv.NewRedis(t).DirectAddr()})
	defer func() { _ = rdb.Close() }()
	const stem = "fenced:{a%7Bb%7D}:job/night%2Fly%20run/8784h0m0s/2h30m0s"
	job := fencedlock.Job{Name: "night/ly run", Period: 366 * 24 * time.Hour, Offset: 150 * time.Minute}

	due, _ := runUntilSuccess(t, rdb, job)
	period := due.Format(time.DateOnly) + "T02:30:00Z:lock"
	record := stem + "/done/" + period
	if rdb.Exists(t.Context(), stem+"/begun/"+period).Val() != 1 {
		t.Errorf("got the keys %q, want a record of the run's beginning", rdb.Keys(t.Context(), "*").Val())
	}
	var holder string
	var id int64
	_, err := fmt.Sscanf(rdb.Get(t.Context(), record).Val(), "%32s:%d:today", &holder, &id)
	if counter, _ := rdb.Get(t.Context(), stem+"/done:fence").Int64(); err != nil || counter != id {
		t.Fatalf("got the keys %q and %v, want %s and its counter", rdb.Keys(t.Context(), "*").Val(), err, record)
	}

	check(t, rdb.FlushAll(t.Context()).Err())
	id = due.UnixMicro()
	check(t, rdb.MSet(t.Context(), record, fmt.Sprintf("3f9c:%d:released", id), stem+"/done:fence", id).Err())
	if due, succeeded := runUntilSuccess(t, rdb, job); !due.IsZero() || !succeeded.Equal(time.UnixMicro(id)) {
		t.Errorf("got a run for %v and a success at %v, want only the recorded success", due, succeeded)
	}
}

func TestKeysOfACalendarJobAreWrittenAndRead(t *testing.T) {
	t.Parallel()
	rdb := redis.NewClient(&redis.Options{Addr: testenv.NewRedis(t).DirectAddr()})
	defer func() { _ = rdb.Close() }()
	berlin, err := time.LoadLocation("Europe/Berlin")
	check(t, err)
	job := fencedlock.Job{Name: "night/ly run", Months: 12, Offset: 2 * time.Hour, Location: berlin}
	const (
		schedule = "12mo@Europe%2FBerlin+3600/2h0m0s"
		stem     = "fenced:{a%7Bb%7D}:job/night%2Fly%20run/" + schedule
		latest   = "fenced:{a%7Bb%7D}:job/latest"
	)

	due, succeeded := runUntilSuccess(t, rdb, job)
	period := fmt.Sprint(due.Year(), "-01-01T02:00:00Z:lock")
	got := rdb.Keys(t.Context(), "fenced:{a%7Bb%7D}:job/*").Val()
	slices.Sort(got)
	want := []string{
		latest + "/night%2Fly%20run:lock", latest + ":fence",
		stem + "/begun/" + period, stem + "/begun:fence", stem + "/done/" + period, stem + "/done:fence", stem + "/turn:fence",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got the keys %q, want %q", got, want)
	}
	value := fmt.Sprintf(`{"schedule":%q,"due":"%d-01-01T02:00:00+01:00","at":%q,"next":"%d-01-01T02:00:00+01:00","took_ns":`,
		schedule, due.Year(), succeeded.Format(time.RFC3339Nano), due.Year()+1)
	stored := rdb.Get(t.Context(), want[0]).Val()
	if !regexp.MustCompile(`^every:\d+:` + regexp.QuoteMeta(value) + `[1-9]\d*\}$`).MatchString(stored) {
		t.Errorf("got the latest success %s, want %s and a length", stored, value)
	}

	check(t, rdb.FlushAll(t.Context()).Err())
	check(t, rdb.MSet(t.Context(), want[0], "every:41:"+value+"5}", latest+":fence", 41).Err())
	locker, err := fencedlock.New(rdb, nil)
	check(t, err)
	defer func() { _ = locker.Close() }()
	var listed []time.Time
	check(t, locker.InspectJobs(t.Context(), "a{b}", func(_ string, at, next time.Time) { listed = append(listed, at, next) }))
	if !slices.EqualFunc(listed, []time.Time{succeeded, due.AddDate(1, 0, 0)}, time.Time.Equal) {
		t.Errorf("got a success and a next period of %v, want those of %s", listed, value)
	}
}

// checkJobRecords lets an old version finish a period, which today's code must not run again.
func checkJobRecords(t *testing.T, w writer) {
	t.Helper()
	addr := testenv.NewRedis(t).DirectAddr()
	rdb := redis.NewClient(&redis.Options{Addr: addr})
	defer func() { _ = rdb.Close() }()
	job := fencedlock.Job{Name: "night/ly run", Period: 366 * 24 * time.Hour, Offset: 100 * time.Millisecond}
	began := time.Now()
	old := w.start(t, "every", addr, job.Period.String())
	awaitKey(t, []redis.UniversalClient{rdb}, "fenced:{a%7Bb%7D}:job/night%2Fly%20run/8784h0m0s/100ms/done:fence")
	old.Kill(t)

	due, succeeded := runUntilSuccess(t, rdb, job)
	if !due.IsZero() || succeeded.Before(began) {
		t.Errorf("got a run for %v and a success at %v, want only the recorded success", due, succeeded)
	}
	job.Offset += time.Millisecond
	if due, _ := runUntilSuccess(t, rdb, job); !due.IsZero() {
		t.Errorf("a new schedule has run for %v, although the old version's success stands for that", due)
	}
}

// checkCalendarJobs lets an old version finish a period on each kind of calendar. Today's code must
// list those successes, and must not repeat them under the same schedule or a new one.
func checkCalendarJobs(t *testing.T, w writer) {
	t.Helper()
	addr := testenv.NewRedis(t).DirectAddr()
	rdb := redis.NewClient(&redis.Options{Addr: addr})
	defer func() { _ = rdb.Close() }()
	berlin, err := time.LoadLocation("Europe/Berlin")
	check(t, err)
	jobs := []fencedlock.Job{ // the jobs of the writer, in the order of their names
		{Name: "days/in Berlin", Period: 366 * 24 * time.Hour, Offset: 2 * time.Hour, Location: berlin},
		{Name: "months/in Berlin", Months: 12, Offset: 2 * time.Hour, Location: berlin},
		{Name: "months/in UTC", Months: 6, Offset: 2 * time.Hour},
		{Name: "months/local", Months: 12, Offset: 2 * time.Hour, Location: time.Local},
	}
	type success struct {
		Name     string
		At, Next time.Time
	}
	var written, listed []success
	began := time.Now()
	check(t, json.NewDecoder(strings.NewReader(run(t, ".", w.path, "calendars", addr))).Decode(&written))

	locker, err := fencedlock.New(rdb, nil)
	check(t, err)
	defer func() { _ = locker.Close() }()
	check(t, locker.InspectJobs(t.Context(), "a{b}", func(name string, at, next time.Time) {
		listed = append(listed, success{name, at, next})
	}))
	isSame := func(a, b success) bool { return a.Name == b.Name && a.At.Equal(b.At) && a.Next.Equal(b.Next) }
	if len(listed) != len(jobs) || !slices.EqualFunc(listed, written, isSame) {
		t.Errorf("got the latest successes %v, want %v", listed, written)
	}

	// A new schedule has no records, so only the latest success can stop its run.
	for _, job := range jobs {
		before := readLatest(t, rdb, job)
		job.Offset -= time.Millisecond
		if due, _ := runUntilSuccess(t, rdb, job); !due.IsZero() {
			t.Errorf("%s: a new schedule has run for %v, although the old version's success stands for that", job.Name, due)
		}
		// Today's code has written the entry again, with the next period of the new schedule.
		after := readLatest(t, rdb, job)
		for field, want := range before {
			if changed := after[field] != want; changed != (field == "next") {
				t.Errorf("%s: got %s = %v after %v, want only next to change", job.Name, field, after[field], want)
			}
		}
	}
	// Without the latest success, only the records under the old version's name of the calendar can.
	for _, job := range jobs {
		check(t, rdb.Del(t.Context(), latestKey(job)).Err())
		if due, succeeded := runUntilSuccess(t, rdb, job); !due.IsZero() || succeeded.Before(began) {
			t.Errorf("%s: got a run for %v and a success at %v, want only the recorded success", job.Name, due, succeeded)
		}
	}
}

func latestKey(job fencedlock.Job) string {
	return "fenced:{a%7Bb%7D}:job/latest/" + url.PathEscape(job.Name) + ":lock"
}

// readLatest returns the JSON fields of the job's latest success.
func readLatest(t *testing.T, rdb *redis.Client, job fencedlock.Job) (fields map[string]any) {
	t.Helper()
	value, err := rdb.Get(t.Context(), latestKey(job)).Result()
	check(t, err)
	_, afterFence, _ := strings.Cut(value, ":{")
	check(t, json.Unmarshal([]byte("{"+afterFence), &fields))
	return fields
}

// checkTurn lets an old version hold the turn of a job. Today's code must queue for the turn, not for
// the resource, and must run the job when the old version has given up.
func checkTurn(t *testing.T, w writer) {
	t.Helper()
	addr := testenv.NewRedis(t).DirectAddr()
	rdb := redis.NewClient(&redis.Options{Addr: addr})
	defer func() { _ = rdb.Close() }()
	nodes := []redis.UniversalClient{rdb}
	old := w.start(t, "turn", addr)
	awaitKey(t, nodes, "fenced:{a%7Bb%7D}:job/yearly/12mo/0s/begun:fence")

	locker, err := fencedlock.New(rdb, nil)
	check(t, err)
	defer func() { _ = locker.Close() }()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	job := fencedlock.Job{Name: "yearly", Months: 12}
	ended := make(chan error, 1)
	go func() {
		ended <- locker.Every(ctx, "a{b}", job, nil, func(context.Context, fencedstore.Fence, time.Time) error {
			cancel()
			return nil
		})
	}()
	awaitKey(t, nodes, "fenced:{a%7Bb%7D}:job/yearly/12mo/0s/turn:queue")
	status, err := locker.Inspect(t.Context(), "a{b}")
	if err != nil || !status.Held || status.Queued != 0 {
		t.Errorf("got %v and %v, want the old version's lock without a waiter", status, err)
	}
	check(t, old.stdin.Close())
	check(t, old.Wait(t, time.Minute))
	wantError(t, "Every", <-ended, context.Canceled)
}

// checkMixedJob runs a job in processes of the last release and of today's code. The version with the
// slower link to Redis waits for the other's runs.
func checkMixedJob(t *testing.T, old writer) {
	t.Helper()
	today := writer{path: build(t, ".", "writer", "-tags=v22", "./testdata/writer")}
	for name, c := range map[string]struct{ fast, slow writer }{"old runs": {old, today}, "today's runs": {today, old}} {
		t.Run(name, func(t *testing.T) {
			server := testenv.NewRedis(t)
			server.Proxy.Delay(20 * time.Millisecond)
			fast := []oldHolder{c.fast.start(t, "every", server.DirectAddr(), "1s"), c.fast.start(t, "every", server.DirectAddr(), "1s")}
			slow := []oldHolder{c.slow.start(t, "every", server.Addr(), "1s"), c.slow.start(t, "every", server.Addr(), "1s")}
			testenv.Eventually(t, time.Minute, "the fast version has run four periods", func() bool { return len(periodsOf(fast)) >= 4 })
			periods := periodsOf(slices.Concat(fast, slow))
			if distinct := slices.Compact(slices.Clone(periods)); len(distinct) != len(periods) {
				t.Errorf("got runs for %v, want each period once", periods)
			}
			for _, replica := range slow {
				select {
				case <-replica.Exited():
					t.Errorf("a replica has stopped: %s", replica.Output())
				default:
				}
			}
		})
	}
}

// periodsOf returns the sorted periods that the replicas have begun to run.
func periodsOf(replicas []oldHolder) (periods []string) {
	for _, replica := range replicas {
		periods = append(periods, unixSeconds.FindAllString(replica.Output(), -1)...)
	}
	slices.Sort(periods)
	return periods
}

var unixSeconds = regexp.MustCompile(`(?m)^\d+$`)
