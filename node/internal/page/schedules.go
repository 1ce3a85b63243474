package page

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/internal/text"
	"github.com/quorate/quorate/node/internal/kinds"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/schedule"
)

// scheduleQueues begins the name of the queue that holds a schedule's runs.
const scheduleQueues = "schedule/"

func fillSchedules(ctx context.Context, c *source, s Section, now time.Time) (Section, error) {
	all, err := kinds.Schedules.List(ctx, c.Client)
	queues, _ := c.queues() // their own section shows the error
	paused := map[string]bool{}
	for _, q := range queues {
		paused[q.Name] = q.Paused
	}
	return addRows(s, all, func(i schedule.Info) []Cell {
		i.Error, i.PriorError = truncate(i.Error), truncate(i.PriorError) // the schedule's own page has the whole text
		cells := scheduleCells(i, paused[scheduleQueues+i.Name], now)
		cells[0].Link = jobsQuery{Queue: scheduleQueues + i.Name}.URL()
		return cells
	}), err
}

// readSchedule returns a section about the schedule whose runs the queue holds, if the page lists all of them.
func (v *jobsView) readSchedule(ctx context.Context, c *recipes.Client, now time.Time) []Section {
	name, ok := strings.CutPrefix(v.Queue, scheduleQueues)
	if !ok || v.jobsQuery != (jobsQuery{Queue: v.Queue}) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	s := Section{ID: "schedule", Title: "Schedule", Heads: layouts[kinds.Schedules.Plural].heads}
	all, err := kinds.Schedules.List(ctx, c)
	switch i := slices.IndexFunc(all, func(i schedule.Info) bool { return i.Name == name }); {
	case err != nil:
		s.Trouble = err.Error()
	case i < 0:
		return nil
	default:
		s.Rows = [][]Cell{scheduleCells(all[i], v.Paused, now)}
	}
	return []Section{s}
}

func scheduleCells(i schedule.Info, paused bool, now time.Time) []Cell {
	next := Moment(i.Next, now)
	switch isPast := !i.Next.IsZero() && i.Next.Before(now); {
	case paused:
		next = Fixed("paused")
	case isPast && i.State == schedule.RunRunning: // runs never overlap
		next.Lines = []Line{{Text: "it waits for the running one"}}
	default:
		next = next.BadIf(isPast && now.Sub(i.Next) > time.Minute, "overdue")
	}
	var by Cell
	if i.By != "" {
		by = Text(i.By)
	}
	return []Cell{Text(i.Name), Moment(i.Began, now), resultCell(i), by, next}
}

func resultCell(i schedule.Info) Cell {
	c := Text(string(i.State))
	switch i.State {
	case "":
		c = Text("none yet")
	case schedule.RunDone:
		c.More = []string{"in " + text.Duration(i.Ended.Sub(i.Began))}
	case schedule.RunFailed:
		c = c.BadIf(true, i.Error)
	case schedule.RunAbandoned:
		if i.Cancelled {
			c = Text("cancelled")
		} else {
			c = c.BadIf(true, "it was cancelled, or is not started again")
		}
	case schedule.RunInterrupted:
		c.More = []string{"it waits for a process"}
	}
	if i.PriorError != "" {
		c.Bad, c.Lines = true, []Line{{Text: "the run before: " + i.PriorError}}
	}
	if i.Skipped != "" {
		c.Bad, c.Lines = true, append(c.Lines, Line{Text: i.Skipped})
	}
	return c
}
