package service

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestNightlyRetriesAndThenWaitsForMidnight(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { // the clock starts at midnight on 2000-01-01
		ctx, cancel := context.WithTimeout(t.Context(), 36*time.Hour)
		defer cancel()
		var got []string
		Nightly(ctx, func(_ context.Context, night time.Time) error {
			got = append(got, night.Format(time.DateOnly)+" at "+time.Now().UTC().Format(time.DateTime))
			if len(got) == 3 || len(got) == 5 {
				return nil
			}
			return errors.New("outage")
		})
		want := []string{
			"1999-12-31 at 2000-01-01 00:00:00", "1999-12-31 at 2000-01-01 00:00:01", "1999-12-31 at 2000-01-01 00:00:03",
			"2000-01-01 at 2000-01-02 00:00:00", "2000-01-01 at 2000-01-02 00:00:01",
		}
		if !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
