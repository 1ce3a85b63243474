package app

import (
	"cmp"
	"context"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/recipes/schedule"
)

// crons: all processes run a job each minute, by a cron line in the zone of the site.
type crons struct{ *app }

func newCrons(a *app) use { return crons{a} }

func (c crons) line() (schedule.When, error) {
	return schedule.Cron("TZ=" + cmp.Or(c.Zone, "UTC") + " * * * * *")
}

func (c crons) work(ctx context.Context) {
	const name = "cron"
	when, err := c.line()
	for ; err == nil && ctx.Err() == nil; sleep(ctx, time.Second) {
		err := schedule.Run(ctx, c.node, name, when, func(_ context.Context, j *schedule.Job) error {
			c.rec.Note(history.Op{Kind: judge.ScheduleRun, Name: name, Item: judge.Slot(j.Slot), N: int64(j.Attempt), Fence: j.Fence(), Result: history.OK})
			return nil
		})
		if result, text := c.outcome(err); result == history.Wrong {
			c.rec.Note(history.Op{Kind: judge.ScheduleRun, Name: name, Result: result, Error: text})
		}
	}
}

func (c crons) afterFaults(context.Context) error {
	_, err := c.line()
	return err
}
