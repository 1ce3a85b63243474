package node

import (
	"slices"
	"time"
)

// passingGrace is how long a problem with other nodes must last before it causes a warning and an
// event. While nodes start, each waits for the others, but only for seconds. Status shows the
// problem at once.
const passingGrace = 5 * time.Second

// youngProblems records when each possibly transient problem began. The state loop owns it.
type youngProblems map[string]time.Time // by code

// lasting returns ps without the transient problems (see mayPass) that are younger than
// passingGrace. fresh lists the transient problems that have just appeared; they are logged as
// information only.
func (s youngProblems) lasting(ps []Problem, mayPass func(code string) bool, now time.Time) (told, fresh []Problem) {
	for code := range s {
		if !slices.ContainsFunc(ps, func(p Problem) bool { return p.Code == code }) {
			delete(s, code)
		}
	}
	told = ps[:0:0]
	for _, p := range ps {
		if !mayPass(p.Code) {
			told = append(told, p)
			continue
		}
		since, known := s[p.Code]
		if !known {
			s[p.Code], since = now, now
			fresh = append(fresh, p)
		}
		if now.Sub(since) >= passingGrace {
			told = append(told, p)
		}
	}
	return told, fresh
}

// mayPass reports whether the problem concerns other nodes, and this node is not blocked.
func (f facts) mayPass(code string) bool {
	return f.driver != nil && f.phase != Blocked && slices.ContainsFunc(f.driver.Problems, func(p Problem) bool { return p.Code == code })
}
