package recipes

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/recipes/internal/session"
)

const (
	maxProgramProblems = 8                // that one client shows
	problemQuietPeriod = 10 * time.Minute // a problem that returns sooner is flapping
)

var problemNamePattern = regexp.MustCompile(`^[a-z][a-z0-9-]{0,39}$`)

// programProblems are the problems that a program has set. The zero value is ready to use.
type programProblems struct {
	mu      sync.Mutex
	alert   *observe.Alert // nil until the first call of SetProblem
	byName  map[string]*programProblem
	logOnce sync.Once
}

// A programProblem is set, or was cleared within problemQuietPeriod.
type programProblem struct {
	problem.Problem
	flapping bool
	expiry   *time.Timer // nil unless it is cleared
}

func (p *programProblem) isShown() bool { return p != nil && (p.expiry == nil || p.flapping) }

// SetProblem shows a problem of the program in its node's status, until it is called with that name and a nil cause, or
// the client is closed, or the process ends. A problem that has returned within ten minutes is cleared only after ten
// minutes without it. SetProblem does not block, and needs no quorum. On a plain etcd, or in an application, it shows nothing.
//
// The problem is an advisory. Its Code is program-problem, its Subject is name, and its Why has up to 800 bytes of the
// text of cause. Whoever may see the status of any machine, or this node's log or journal, sees that text, so keep secrets
// out of it. A support report has only the name, and the system's errors that the text quotes.
//
// name is a constant such as "firewall-stale": up to 40 lower-case letters, digits and hyphens. A client shows up to eight
// problems. The error wraps ErrOption for another name or a ninth problem, and ErrClosed after Close. The first ErrOption
// is also logged.
func (c *Client) SetProblem(name string, cause error) error {
	err := c.problems.set(c, name, cause)
	if errors.Is(err, ErrOption) { // few callers check the result of reporting an error
		c.problems.logOnce.Do(func() { c.engine.Log.Warn("a problem of the program is not shown", "err", err) })
	}
	return err
}

func (ps *programProblems) set(c *Client, name string, cause error) error {
	if !problemNamePattern.MatchString(name) {
		return optionError(fmt.Sprintf("the problem's name %.50q", name), "it is not a word of up to 40 lower-case letters, digits and hyphens",
			`use a constant such as "firewall-stale", and put the details into the error`)
	}
	next := &programProblem{Problem: problem.Problem{Code: "program-problem", Subject: name, What: fmt.Sprintf("a program reports its problem %q", name),
		Why: fmt.Sprintf("the process %s says: %.800v", c.opt.Owner, cause), Do: "look up this name in the program's manual"}}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if c.engine.Open.Err() != nil {
		return session.ClosedError()
	}
	if ps.alert == nil {
		ps.alert, ps.byName = c.observer.Alert(), map[string]*programProblem{}
		context.AfterFunc(c.engine.Open, ps.close)
	}
	switch last := ps.byName[name]; {
	case cause == nil:
		if last != nil && last.expiry == nil {
			last.expiry = time.AfterFunc(problemQuietPeriod, func() { ps.expire(last) })
		}
	case !last.isShown() && len(ps.shownLocked()) == maxProgramProblems:
		return optionError("the problem "+name, fmt.Sprintf("this client shows %d problems already", maxProgramProblems), "report faults of one kind under one name")
	default:
		next.flapping = last != nil && (last.stopExpiry() || last.flapping)
		ps.byName[name] = next
	}
	ps.alert.Set(ps.shownLocked()...)
	return nil
}

// stopExpiry reports whether the problem was cleared.
func (p *programProblem) stopExpiry() bool { return p.expiry != nil && p.expiry.Stop() }

func (ps *programProblems) shownLocked() (shown []problem.Problem) {
	for _, p := range ps.byName {
		if p.isShown() {
			shown = append(shown, p.Problem)
		}
	}
	slices.SortFunc(shown, func(a, b problem.Problem) int { return strings.Compare(a.Subject, b.Subject) }) // an equal list is not sent again
	return shown
}

func (ps *programProblems) expire(p *programProblem) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if ps.byName[p.Subject] == p {
		delete(ps.byName, p.Subject)
		ps.alert.Set(ps.shownLocked()...)
	}
}

func (ps *programProblems) close() {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for _, p := range ps.byName {
		p.stopExpiry()
	}
	clear(ps.byName)
	ps.alert.Set()
}
