//go:build linux

package main

import (
	"fmt"
	"log"
	"slices"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/rig"
)

const (
	backlogJobs = 50_000
	waitingJobs = 100_000
	producers   = 64
)

// A load is one way of using a queue. It returns how many jobs it has moved.
type load struct {
	name  string
	fresh bool // it begins with an empty queue
	run   func(s *system) (jobs int, err error)
}

// loads run in this order: the last one works off what the one before has enqueued.
var loads = []load{
	{"serial enqueues", true, func(s *system) (int, error) {
		r, err := s.producer.call("Enqueue", Request{Callers: 1, For: time.Second / 2})
		return r.Jobs, err
	}},
	{"64 producers", false, func(s *system) (int, error) {
		r, err := s.callAll("Enqueue", Request{Callers: producers, For: time.Second})
		return r.Jobs, err
	}},
	{"bulk enqueue", true, func(s *system) (int, error) {
		_, err := s.producer.call("EnqueueBulk", Request{Jobs: backlogJobs})
		return backlogJobs, err
	}},
	{"working off", false, func(s *system) (int, error) {
		if _, err := s.callAll("Consume", Request{Tuning: forThroughput}); err != nil {
			return 0, err
		}
		if err := s.awaitHandled(backlogJobs); err != nil {
			return 0, err
		}
		_, err := s.callAll("Stop", Request{}) // it returns when all acknowledgements are stored
		return backlogJobs, err
	}},
}

// measureRates gives the systems turns, and compares each peer with the setup of Quorate that is listed before it.
func measureRates(all []*system, rounds int) (rows []figure.Row, err error) {
	rates := map[*system][][]float64{} // by load and round
	for _, s := range all {
		rates[s] = make([][]float64, len(loads))
		if _, err := s.callAll("Enqueue", Request{Callers: producers, For: time.Second / 4}); err != nil { // opens the connections
			return nil, s.explain(err)
		}
	}
	for round := range rounds {
		log.Printf("round %d of %d", round+1, rounds)
		for i := range all {
			s := all[(i+2*round)%len(all)]
			for n, l := range loads {
				rate, err := s.measureRate(l)
				if err != nil {
					return nil, s.explain(fmt.Errorf("%s: %w", l.name, err))
				}
				rates[s][n] = append(rates[s][n], rate)
			}
		}
	}
	for n, l := range loads {
		var ours []float64
		for _, s := range all {
			theirs := rates[s][n]
			if s.library == quorateLibrary {
				ours = theirs
				continue
			}
			ratios := make([]float64, rounds)
			for i := range ratios {
				ratios[i] = ours[i] / theirs[i]
			}
			ratio := figure.Median(ratios)
			row := figure.Print(l.name+", beside "+s.name, figure.Median(slices.Clone(ours)), "/s").Beside(figure.Median(theirs))
			row.Ratio = &ratio
			rows = append(rows, row)
		}
	}
	return rows, nil
}

func (s *system) measureRate(l load) (jobsPerSecond float64, err error) {
	if l.fresh {
		for _, w := range s.workers {
			if _, err := w.call("Empty", Request{}); err != nil {
				return 0, err
			}
		}
	}
	if _, err := s.producer.call("Analyze", Request{}); err != nil {
		return 0, err
	}
	began := time.Now()
	jobs, err := l.run(s)
	return float64(jobs) / time.Since(began).Seconds(), err
}

func (s *system) awaitHandled(jobs int) error {
	return s.await("the handlers", func() (bool, error) {
		r, err := s.callAll("Handled", Request{})
		return r.Jobs >= jobs, err
	})
}

// measureMemory looks at one process whose handlers are all busy, while the other jobs wait. Quorate's process has
// its etcd member; the servers of the peers are not counted.
func measureMemory(all []*system) (rows []figure.Row, err error) {
	for _, s := range all {
		resident, added, err := s.measureMemory()
		if err != nil {
			return nil, s.explain(err)
		}
		rows = append(rows, figure.Print("memory of a worker, "+s.name, resident, "MiB"), figure.Print("live heap that its consumer adds, "+s.name, added, "MiB"))
	}
	return rows, nil
}

func (s *system) measureMemory() (residentMiB, addedMiB float64, err error) {
	if _, err := s.workers[s.leader].call("EnqueueBulk", Request{Jobs: waitingJobs}); err != nil {
		return 0, 0, err
	}
	w := s.workers[(s.leader+1)%len(s.workers)]
	time.Sleep(2 * time.Second) // a follower applies the last writes
	before, err := w.call("Heap", Request{})
	if err != nil {
		return 0, 0, err
	}
	if _, err := w.call("Consume", Request{Hang: true}); err != nil {
		return 0, 0, err
	}
	if err := s.awaitHandled(1); err != nil {
		return 0, 0, err
	}
	time.Sleep(2 * time.Second) // all handlers get their jobs
	if residentMiB, err = figure.AnonymousMiB(w.Process.Pid); err != nil {
		return 0, 0, err
	}
	after, err := w.call("Heap", Request{})
	return residentMiB, (float64(after.Heap) - float64(before.Heap)) / (1 << 20), err
}

// measureKill waits for timers only, so the systems run at the same time.
func measureKill(all []*system) ([]figure.Row, error) {
	rows := make([]figure.Row, len(all))
	err := rig.All(all, func(s *system) error {
		took, err := s.measureKill()
		rows[slices.Index(all, s)] = figure.Print("a killed worker's job runs again, "+s.name, took.Seconds(), "s")
		return s.explain(err)
	})
	if err != nil {
		return nil, err
	}
	return rows, nil
}

// measureKill kills a process in the middle of a job. That process is Quorate's raft leader, and the client that River
// has elected, so both need an election first.
func (s *system) measureKill() (time.Duration, error) {
	victim := s.workers[s.leader]
	if _, err := victim.call("Consume", Request{Tuning: forRecovery, Hang: true}); err != nil {
		return 0, err
	}
	if _, err := victim.call("EnqueueBulk", Request{Jobs: 1}); err != nil {
		return 0, err
	}
	if err := s.awaitHandled(1); err != nil {
		return 0, err
	}
	s.workers = slices.Delete(s.workers, s.leader, s.leader+1)
	defer victim.kill()
	if _, err := s.callAll("Consume", Request{Tuning: forRecovery}); err != nil {
		return 0, err
	}
	victim.kill()
	killed := time.Now()
	err := s.awaitHandled(1)
	return time.Since(killed), err
}
