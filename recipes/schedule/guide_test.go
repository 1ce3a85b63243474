package schedule_test

// docs/schedules.md prints parts of this file. Its program is in guide_program_test.go.

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/schedule"
)

func TestReportSurvivesCrash(t *testing.T) {
	nodetest.Virtual(t, 3, func(t *testing.T, v *nodetest.VirtualNode) {
		sent := make(chan time.Time)
		for _, machine := range []string{"box1", "box2"} {
			p := v.Process(machine)
			go sendReports(p.Context(), p, schedule.Every(time.Minute), sent)
		}
		first := <-sent
		v.Elapse(time.Second) // the run is complete

		v.Process("box1").Crash()
		if second := <-sent; second.Sub(first) != time.Minute {
			t.Errorf("the run for %v came after the run for %v", second, first)
		}
	})
}

// cleanUpNightly deletes this machine's old files at 03:00 in zone, such as "Europe/Berlin".
func cleanUpNightly(ctx context.Context, src recipes.Source, machine, zone string, deleteOldFiles func(context.Context) error) error {
	nightly, err := schedule.Cron("TZ=" + zone + " 0 3 * * *")
	if err != nil {
		return err
	}
	return schedule.Run(ctx, src, "cleanup/"+machine, nightly, func(ctx context.Context, job *schedule.Job) error {
		return deleteOldFiles(ctx)
	}, schedule.Options{RecoverPanics: true, TimeLimit: time.Hour})
}

func TestEveryMachineCleansUp(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		var runs atomic.Int32
		for _, machine := range []string{"box1", "box2"} {
			p := v.Process(machine)
			// Virtual time begins at 00:00 UTC. That is 02:00 in this zone.
			go cleanUpNightly(p.Context(), p, machine, "Etc/GMT-2", func(context.Context) error { runs.Add(1); return nil })
		}
		v.Elapse(time.Until(time.Now().Truncate(24 * time.Hour).Add(time.Hour - time.Second)))
		if n := runs.Load(); n != 0 {
			t.Errorf("%d runs before 03:00", n)
		}
		v.Elapse(time.Minute)
		if n := runs.Load(); n != 2 {
			t.Errorf("%d runs on two machines", n)
		}
	})
}

// A localHour is due every day at that hour, in this machine's time zone.
type localHour int

func (h localHour) Next(t time.Time) time.Time {
	year, month, day := t.Local().Date()
	if today := time.Date(year, month, day, int(h), 0, 0, 0, time.Local); today.After(t) {
		return today
	}
	return time.Date(year, month, day+1, int(h), 0, 0, 0, time.Local)
}

func TestLocalHour(t *testing.T) {
	var when schedule.When = localHour(3)
	at := time.Date(2027, time.January, 4, 1, 0, 0, 0, time.Local)
	for day := 4; day < 7; day++ {
		if at = when.Next(at.UTC()); !at.Equal(time.Date(2027, time.January, day, 3, 0, 0, 0, time.Local)) {
			t.Errorf("the run of day %d is due at %v", day, at)
		}
	}
}
