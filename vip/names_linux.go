package vip

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
)

// One address may be configured under two election names by mistake. Each new leader therefore lists all elections, so
// that of two leaders at least the later one sees the other, and steps down.
//
// That list grows with the site, and must not slow a failover. So a candidate that has found its name to be the only one
// waits only briefly. If the list is later, and has another name, the health checks end the term.
const (
	failoverNamesTimeout = 10 * time.Millisecond
	firstNamesTimeout    = time.Second
)

var errOtherName = errors.New("one of the addresses is held under another name")

// awaitNames starts checkNames in tasks, and returns errOtherName if that is known in time. claim is this leader's key.
func (m *monitor) awaitNames(ctx context.Context, tasks *sync.WaitGroup, claim string) error {
	m.mu.Lock()
	timeout := firstNamesTimeout
	if m.lastNameCheck > 0 && !m.hasYielded {
		timeout = failoverNamesTimeout
	}
	m.mu.Unlock()
	checked := make(chan struct{})
	tasks.Go(func() {
		defer close(checked)
		m.awaitMark(ctx, claim)
		m.checkNames(ctx)
	})
	select {
	case <-checked:
	case <-time.After(timeout):
	}
	if m.yielding() != nil {
		return errOtherName
	}
	return nil
}

// awaitMark waits until other leaders can recognize the claim as a virtual IP's. Its mark is written in the background,
// and a list before that could miss a leader that misses this one too.
func (m *monitor) awaitMark(ctx context.Context, claim string) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	for !m.hasExactTTL(ctx, claim) && wait.Sleep(ctx, failoverNamesTimeout) {
	}
}

// checkNames records whether one of the addresses is held under another name. If the elections cannot be read, the last
// result stays.
func (m *monitor) checkNames(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	check := m.nameChecks.Add(1)
	found, err := m.scanNames(ctx)
	if err != nil || ctx.Err() != nil { // the result may be incomplete
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if check < m.lastNameCheck { // the poll's check may have begun before this machine led, and returns late
		return
	}
	m.yieldsTo, m.lastNameCheck = found, check
	m.hasYielded = m.hasYielded || found != nil
}

// mustCheckNames reports whether a candidate has not read the names yet, or waits for another one to go.
func (m *monitor) mustCheckNames() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.yieldsTo != nil || (m.lastNameCheck == 0 && !m.holds.Load())
}

func (m *monitor) yielding() []problem.Problem {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.yieldsTo
}
