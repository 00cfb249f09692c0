package periodic

import (
	"archive/zip"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
)

// allZones returns the zones of Go's copy of the tz database.
func allZones(t *testing.T) (zones []*time.Location) {
	t.Helper()
	root, err := exec.CommandContext(t.Context(), "go", "env", "GOROOT").Output()
	if err != nil {
		t.Fatal(err)
	}
	archive, err := zip.OpenReader(filepath.Join(strings.TrimSpace(string(root)), "lib", "time", "zoneinfo.zip"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = archive.Close() }()
	for _, file := range archive.File {
		data, err := fs.ReadFile(archive, file.Name)
		if err != nil {
			t.Fatal(err)
		}
		zone, err := time.LoadLocationFromTZData(file.Name, data)
		if err != nil {
			t.Fatal(err)
		}
		zones = append(zones, zone)
	}
	return zones
}

// rulesAround describes a zone's offsets, and when they change, in the year and the years beside it.
func rulesAround(zone *time.Location, year int) string {
	var rules []int64
	from := time.Date(year-1, 1, 1, 0, 0, 0, 0, time.UTC).In(zone)
	for at := from; at.Year() <= year+1; at = at.Add(7 * day) {
		_, offset := at.Zone()
		since, _ := at.ZoneBounds()
		rules = append(rules, int64(offset), max(since.Unix(), from.Unix()))
	}
	return fmt.Sprint(rules)
}

// calendarUnit numbers the job's local day, week or months at t, without the code under test.
func calendarUnit(calendar Calendar, t time.Time) int {
	year, month, date := t.In(calendar.Location).Date()
	if calendar.Months != 0 {
		return (year*12 + int(month) - 1) / calendar.Months
	}
	sinceMonday := time.Date(year, month, date, 0, 0, 0, 0, time.UTC).Sub(time.Date(1900, 1, 8, 0, 0, 0, 0, time.UTC))
	return int(sinceMonday / calendar.Period)
}

// isOnItsDate reports whether due is the offset's number of days into its months, or else on their last day.
func isOnItsDate(calendar Calendar, due time.Time) bool {
	year, month, date := due.Date()
	first := month - (month-1)%time.Month(calendar.Months)
	want := time.Date(year, first, 1+int(calendar.Offset/day), 0, 0, 0, 0, time.UTC)
	last := time.Date(year, first+time.Month(calendar.Months), 0, 0, 0, 0, 0, time.UTC)
	if want.After(last) {
		want = last
	}
	return want.Equal(time.Date(year, month, date, 0, 0, 0, 0, time.UTC))
}

func checkPeriod(t *testing.T, calendar Calendar, due, next time.Time, random *rand.Rand) {
	t.Helper()
	fail := func(what string) { t.Fatalf("%+v: %s: %v is followed by %v", calendar, what, due, next) }
	if !next.After(due) || next.Location() != calendar.Location {
		fail("wrong order or zone")
	}
	if !calendar.previous(next).Equal(due) {
		fail("the way back leads to another period")
	}
	for _, inside := range []time.Duration{0, time.Duration(random.Int64N(int64(next.Sub(due)))), next.Sub(due) - 1} {
		if !calendar.PeriodAt(due.Add(inside)).Equal(due) {
			fail("an instant has another period")
		}
	}
	if step := calendarUnit(calendar, next) - calendarUnit(calendar, due); step != 1 {
		for at := due; at.Before(next); at = at.Add(time.Minute) {
			if step != 2 || calendarUnit(calendar, at) == calendarUnit(calendar, due)+1 {
				fail("a day, week or month has no period, or two")
			}
		}
	}
	clock := time.Time{}.Add(calendar.Offset).Format(time.TimeOnly)
	_, east := next.Zone()
	_, eastBefore := next.Add(-day).Zone()
	_, eastAfter := next.Add(day).Zone()
	mayBeSkipped := eastAfter > eastBefore
	if !mayBeSkipped && next.Format(time.TimeOnly) != clock {
		fail("wrong time of day")
	}
	if calendar.Months != 0 && !mayBeSkipped && !isOnItsDate(calendar, next) {
		fail("wrong date")
	}
	wentBack := time.Duration(eastBefore-east) * time.Second
	if wentBack > 0 && next.Add(-wentBack).Format(time.DateTime) == next.Format(time.DateTime) {
		fail("the second of two equal times")
	}
}

func TestEachLocalDayWeekAndMonthHasOnePeriodInEveryZone(t *testing.T) {
	t.Parallel()
	// These have the skipped dates of 1994 and 2011, changes at 0:01, and a leap year beyond the tables.
	years := []int{1994, 2010, 2011, 2027, 2028, 2040}
	if testing.Short() {
		years = []int{2011}
	}
	random := rand.New(rand.NewPCG(23, 1))
	zones := allZones(t)
	periods := 0
	tested := make(map[string]bool)
	for _, zone := range zones {
		calendars := []Calendar{{Period: day}, {Period: day, Offset: 150 * time.Minute}, {Period: day, Offset: day - 30*time.Minute}, {Months: 1}}
		calendars = append(calendars, Calendar{Months: 1, Offset: 30 * day}, Calendar{Months: 1, Offset: 31*day - 30*time.Minute}, Calendar{Months: 3, Offset: 91 * day})
		for _, calendar := range []Calendar{{Period: day}, {Period: 2 * day}, {Period: 7 * day}, {Months: 1}, {Months: 3}, {Months: 12}} {
			calendar.Offset = time.Duration(random.Int64N(int64(calendar.LongestSpan()))).Truncate(time.Minute)
			calendars = append(calendars, calendar)
		}
		for _, year := range years {
			rules := rulesAround(zone, year)
			if tested[rules] && !testenv.Full() {
				continue // most zones have the rules of another zone
			}
			tested[rules] = true
			for _, calendar := range calendars {
				calendar.Location = zone
				for due := calendar.PeriodAt(time.Date(year, 1, 1, 0, 0, 0, 0, zone)); due.Year() <= year; periods++ {
					next := calendar.Next(due)
					checkPeriod(t, calendar, due, next, random)
					due = next
				}
			}
		}
	}
	if len(zones) < 400 {
		t.Errorf("got only %d zones", len(zones))
	}
	t.Logf("%d periods in %d zones", periods, len(zones))
}

func TestJobIsDueOnceWhenTheClocksChange(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		zone      string
		offset    time.Duration
		due, next string
	}{
		{"Europe/Berlin", 2 * time.Hour, "2027-03-27T02:00:00+01:00", "2027-03-28T03:00:00+02:00"},
		{"Europe/Berlin", 4 * time.Hour, "2027-03-27T04:00:00+01:00", "2027-03-28T04:00:00+02:00"},
		{"Europe/Berlin", 2 * time.Hour, "2027-10-31T02:00:00+02:00", "2027-11-01T02:00:00+01:00"},
		{"America/Santiago", 0, "2024-09-07T00:00:00-04:00", "2024-09-08T01:00:00-03:00"},
		{"America/Havana", 0, "2024-11-03T00:00:00-04:00", "2024-11-04T00:00:00-05:00"},
		{"Asia/Beirut", 0, "2024-03-30T00:00:00+02:00", "2024-03-31T01:00:00+03:00"},
		{"Australia/Lord_Howe", 2 * time.Hour, "2024-10-05T02:00:00+10:30", "2024-10-06T02:30:00+11:00"},
		{"America/Nuuk", 23 * time.Hour, "2024-03-29T23:00:00-02:00", "2024-03-30T22:00:00-02:00"},
		{"Pacific/Apia", 2 * time.Hour, "2011-12-29T02:00:00-10:00", "2011-12-31T02:00:00+14:00"},
	} {
		zone, err := time.LoadLocation(c.zone)
		if err != nil {
			t.Fatal(err)
		}
		calendar := Calendar{Period: day, Offset: c.offset, Location: zone}
		at, _ := time.Parse(time.RFC3339, c.due)
		due := calendar.PeriodAt(at)
		if got := due.Format(time.RFC3339) + " " + calendar.Next(due).Format(time.RFC3339); got != c.due+" "+c.next {
			t.Errorf("%s: got %s, want %s and %s", c.zone, got, c.due, c.next)
		}
	}
}

func TestShortPeriodBeginsOnItsLastDay(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		calendar Calendar
		year     int
		want     string
	}{
		{Calendar{Months: 1, Offset: 28 * day}, 2027, "01-29T00 02-28T00 03-29T00 04-29T00"},
		{Calendar{Months: 1, Offset: 29*day + 23*time.Hour}, 2028, "01-30T23 02-29T23 03-30T23 04-30T23"},
		{Calendar{Months: 1, Offset: 30 * day}, 2027, "01-31T00 02-28T00 03-31T00 04-30T00"},
		{Calendar{Months: 2, Offset: 61 * day}, 2027, "02-28T00 04-30T00 06-30T00 08-31T00"},
		{Calendar{Months: 3, Offset: 91 * day}, 2027, "03-31T00 06-30T00 09-30T00 12-31T00"},
		{Calendar{Months: 4, Offset: 122 * day}, 2027, "04-30T00 08-31T00 12-31T00 04-30T00"},
		{Calendar{Months: 6, Offset: 183 * day}, 2027, "06-30T00 12-31T00 06-30T00 12-31T00"},
		{Calendar{Months: 12, Offset: 365 * day}, 2027, "12-31T00 12-31T00 12-31T00 12-31T00"},
	} {
		var got []string
		due := c.calendar.PeriodAt(time.Date(c.year, 1, 1, 0, 0, 0, 0, time.UTC))
		for range 4 {
			due = c.calendar.Next(due)
			got = append(got, due.Format("01-02T15"))
			if wall := c.calendar.wallDue(due); !wall.Equal(due) {
				t.Errorf("%+v: the records of %v have the name %v", c.calendar, due, wall)
			}
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%+v: got %v, want %s", c.calendar, got, c.want)
		}
		if longest := c.calendar.LongestSpan(); c.calendar.Offset >= longest {
			t.Errorf("%+v: got a longest span of only %v", c.calendar, longest)
		}
	}
}
