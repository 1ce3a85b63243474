//go:build linux && amd64

package trials

import (
	"slices"
	"sync"
	"time"
)

// A fault returns when it is over.
type fault struct {
	name string
	do   func(*site, *machine)
}

var faults = []fault{
	{"deploy", func(s *site, m *machine) {
		s.takeDown(m, s.upTo(5*time.Second), func() {
			m.stop()
			<-m.proc.Ended
		})
	}},
	{"kill", func(s *site, m *machine) { s.takeDown(m, s.upTo(20*time.Second), func() { m.proc.Kill() }) }},
	{"power cut", (*site).cutPower},
	{"power cut of all", func(s *site, _ *machine) {
		var all sync.WaitGroup
		for _, m := range s.machines {
			all.Go(func() { s.cutPower(m) })
		}
		all.Wait()
	}},
	{"death", func(s *site, m *machine) {
		anyDead := slices.ContainsFunc(s.run.Absences, func(a Absence) bool { return a.To == never })
		if anyDead || (m.votes && s.run.Voters < 3) { // no version could give that site a quorum
			return
		}
		s.beginAbsence(m, false)
		m.holds++
		m.PowerCut()
	}},
	{"unplug", func(s *site, m *machine) {
		defer s.beginAbsence(m, true)()
		m.unplugged++
		time.Sleep(s.upTo(90 * time.Second))
		m.unplugged--
	}},
}

func (s *site) cutPower(m *machine) {
	s.takeDown(m, s.upTo(90*time.Second), func() {
		m.PowerCut()
		m.network = nil
	})
}

func (s *site) takeDown(m *machine, d time.Duration, stop func()) {
	defer s.beginAbsence(m, false)()
	m.holds++
	stop()
	time.Sleep(d)
	m.holds--
	m.start()
}

func (s *site) beginAbsence(m *machine, unplugged bool) (end func()) {
	i := len(s.run.Absences)
	s.run.Absences = append(s.run.Absences, Absence{Machine: m.Name, Votes: m.votes, Unplugged: unplugged, From: s.Now(), To: never})
	return func() {
		s.say("%s is back", m.Name)
		s.run.Absences[i].To = s.Now()
	}
}
