package app

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/schedule"
)

const (
	scheduleEvery   = time.Second      // the shortest there is
	scheduleLong    = 25 * time.Second // at most, for a run that makes the schedule miss its times
	scheduleBacklog = 20               // runs that wait, from which on none is triggered
	scheduleEnds    = "ended/"         // the keys that runs leave
)

// schedules: all processes run the same two schedules. A run leaves a key with its end,
// or the run did not end.
type schedules struct{ *app }

func newSchedules(a *app) use { return schedules{a} }

var scheduleNames = []string{"job", judge.Once + "job"}

func (s schedules) work(ctx context.Context) {
	var clients sync.WaitGroup
	defer clients.Wait()
	for _, name := range scheduleNames {
		clients.Go(func() { s.run(ctx, name, s.Light) })
	}
	clients.Go(func() {
		r := rand.New(rand.NewPCG(s.Seed, uint64(s.Life)))
		for ctx.Err() == nil {
			sleep(ctx, upTo(r, 5*s.rest(time.Second)))
			// Runs go one at a time. On a busy machine, more would come than can ever be worked off.
			if n, err := s.queue(scheduleNames[0]).Len(ctx); err == nil && n < scheduleBacklog {
				s.trigger(ctx, scheduleNames[0])
			}
		}
	})
}

// run begins jobs of a schedule until ctx ends.
func (s schedules) run(ctx context.Context, name string, someLong bool) {
	for ctx.Err() == nil {
		err := schedule.Run(ctx, s.node, name, schedule.Every(min(s.rest(scheduleEvery), 15*time.Second).Round(time.Second)), func(ctx context.Context, j *schedule.Job) error {
			slot := judge.Slot(j.Slot)
			o := history.Op{Kind: judge.ScheduleRun, Name: name, Item: slot, N: int64(j.Attempt), Fence: j.Fence(), Live: j.Triggered}
			if s.Light { // a real host may be late with a run for any time
				o.Items = []string{judge.Slot(time.Now())}
			}
			o = s.rec.Call(o)
			if someLong && rand.N(50) == 0 {
				sleep(ctx, rand.N(scheduleLong))
			}
			sleep(ctx, rand.N(scheduleEvery/2))
			o.Result = history.OK
			if ctx.Err() != nil {
				o.Result = history.Unknown
			}
			s.rec.Return(o)
			j.OnAck(clientv3.OpPut(scheduleEnds+name+"/"+slot, strconv.FormatInt(j.Fence(), 10)))
			return ctx.Err()
		}, schedule.Options{Once: strings.HasPrefix(name, judge.Once)})
		if result, text := s.outcome(err); result == history.Wrong {
			s.rec.Note(history.Op{Kind: judge.ScheduleRun, Name: name, Result: result, Error: text})
		}
		sleep(ctx, s.glance())
	}
}

func (s schedules) trigger(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	o := s.rec.Call(history.Op{Kind: judge.Trigger, Name: name})
	err := schedule.Trigger(ctx, s.node, name)
	if o.Result, o.Error = s.outcome(err); errors.Is(err, schedule.ErrNotFound) { // the first process has only begun
		o.Result = history.No
	}
	s.rec.Return(o)
	return err
}

// afterFaults checks that what was triggered is run. Then it reads the ends of all runs.
func (s schedules) afterFaults(ctx context.Context) error {
	var running sync.WaitGroup
	runs, stop := context.WithCancel(ctx)
	defer running.Wait()
	defer stop()
	for _, name := range scheduleNames {
		running.Go(func() { s.run(runs, name, false) })
	}
	err := s.trigger(ctx, scheduleNames[0])
	for errors.Is(err, schedule.ErrNotFound) && ctx.Err() == nil { // a restore has taken it away
		sleep(ctx, s.glance())
		err = s.trigger(ctx, scheduleNames[0])
	}
	if err != nil {
		return err
	}
	for _, name := range scheduleNames {
		if err := s.drained(ctx, name); err != nil {
			return err
		}
	}
	stop()
	running.Wait()
	all, err := s.node.Etcd().Get(ctx, scheduleEnds, clientv3.WithPrefix())
	if err != nil {
		return err
	}
	for _, pair := range all.Kvs {
		key := strings.TrimPrefix(string(pair.Key), scheduleEnds)
		at := strings.LastIndexByte(key, '/')
		fence, err := strconv.ParseInt(string(pair.Value), 10, 64)
		if err != nil {
			return fmt.Errorf("read the end of a run: %w", err)
		}
		s.rec.Note(history.Op{Kind: judge.RunAcked, Name: key[:at], Item: key[at+1:], Fence: fence, N: pair.Version, Result: history.OK})
	}
	return nil
}

// drained waits until the queue of a schedule was empty once: what was triggered before
// is over then.
func (s schedules) drained(ctx context.Context, name string) error {
	q := s.queue(name)
	for {
		info, err := q.Info(ctx)
		if err != nil {
			return err
		}
		if info.Ready+info.Taken+info.Delayed == 0 {
			s.rec.Note(history.Op{Kind: judge.TriggersDrained, Name: name, Result: history.OK})
			return nil
		}
		sleep(ctx, s.glance())
		if ctx.Err() != nil {
			return fmt.Errorf("the schedule %q does not come to its end: %+v", name, info)
		}
	}
}

func (s schedules) queue(name string) *recipes.Queue[struct{}] {
	return recipes.NewQueue[struct{}](s.node, "schedule/"+name, recipes.QueueOptions{Strict: true})
}
