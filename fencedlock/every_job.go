package fencedlock

import (
	"cmp"
	"fmt"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/periodic"
)

const (
	day       = 24 * time.Hour
	maxPeriod = 366 * day
)

// Job names a periodic job of [Locker.Every], and says when it is due. Calls share their successes
// if their resources and all fields of their Jobs are equal. Locations are equal if they have the
// same name and the same offset from UTC.
type Job struct {
	// Name tells the jobs of one resource apart. It has 1 to MaxLabel bytes of printable text.
	Name string
	// Period is from a second to 366 days. A day begins at midnight, and a week on Monday.
	Period time.Duration
	// Months replaces Period. It is 1, 2, 3, 4, 6 or 12, and the months are counted from January.
	Months int
	// Offset delays the start of each period, for example to 2:00. It is 0, or from 1 ms to less than
	// the longest period. The 15th of a month has an Offset of 14 days. A period that is too short for
	// its Offset begins on its last day, so 30 days give the last day of each month.
	Offset time.Duration
	// Location is the time zone of the calendar and of Offset, by default UTC. Another zone needs
	// Months, or a Period of whole days. Replicas with time.Local share their successes by the date,
	// even if their zones differ.
	//
	// Each local day, week or month has one period. If the clocks show its start twice, the first
	// counts. If they skip it, the job is due that much later, as at 3:30 for 2:30. If the period's last
	// day would then be over, the job is due that much earlier.
	Location *time.Location
}

func (j Job) validate() error {
	if j.Name == "" {
		return invalid("Job.Name", "is empty")
	}
	if err := j.validateSpan(); err != nil {
		return err
	}
	if cmp.Or(j.Location, time.UTC) != time.UTC && j.Period%day != 0 {
		return invalid("Job.Location", fmt.Sprintf("needs Months or a Period of whole days, not %v", j.Period))
	}
	longest := j.calendar().LongestSpan()
	isOffsetInSpan := j.Offset >= time.Millisecond && j.Offset < longest
	if j.Offset != 0 && !isOffsetInSpan {
		return invalid("Job.Offset", fmt.Sprintf("is %v, it must be 0, or from 1ms to less than the longest period of %v", j.Offset, longest))
	}
	return checkLabel("Job.Name", j.Name)
}

func (j Job) validateSpan() error {
	switch {
	case j.Months == 0:
		if j.Period < time.Second || j.Period > maxPeriod {
			return invalid("Job.Period", fmt.Sprintf("is %v, it must be from 1s to 366 days", j.Period))
		}
	case j.Period != 0:
		return invalid("Job.Months", "replaces Period, which must then be 0")
	case j.Months < 0 || 12%j.Months != 0:
		return invalid("Job.Months", fmt.Sprintf("is %d, it must be 1, 2, 3, 4, 6 or 12", j.Months))
	}
	return nil
}

func (j Job) calendar() periodic.Calendar {
	return periodic.Calendar{Period: j.Period, Months: j.Months, Offset: j.Offset, Location: j.Location}
}

// pace is the period by which pauses and limits are measured. A run that hangs must not last for weeks.
func (j Job) pace() time.Duration { return min(cmp.Or(j.Period, day), day) }

// timeLimit is the longest wait for the resource, and the lowest default of MaxHold.
func (j Job) timeLimit() time.Duration { return max(j.pace(), time.Minute) }
