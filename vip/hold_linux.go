package vip

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/recipes"
)

const (
	renewMost  = 500 * time.Millisecond // the longest time between two renewals of the gate
	linkSettle = time.Second            // how long a link must have been back before the machine is a candidate
)

// A holder is one call of Hold. It campaigns in the election, and assigns the virtual addresses to this machine while
// it leads. nftables rules, the gate (gate_linux.go), block the addresses at the lease's deadline. So the holder must
// keep passing each new deadline to the gate.
type holder struct {
	Options
	machine *machine       // changes the addresses and the gate in the kernel
	lookout *lookout       // watches the cluster, and reports problems to the node
	resets  sync.WaitGroup // the goroutine that resets this machine's connections to the addresses after a term

	// Only the health check uses these fields. Checks never overlap, so the fields need no lock.
	seen    link      // the device's state at the last check
	changed time.Time // when seen last changed
	failure string    // why the last check failed; empty if it passed
}

// hold implements Hold, after the options have been checked.
func hold(ctx context.Context, c *recipes.Client, name string, o Options) error {
	m, err := openMachine(name, o)
	if err != nil {
		return err
	}
	defer m.close()
	h := &holder{Options: o, machine: m, lookout: &lookout{client: c, name: name, addresses: m.addresses}}
	defer h.resets.Wait()
	h.Logger = o.Logger.With("name", name, "addresses", o.Addresses)
	if m.named != "" {
		h.Logger = h.Logger.With("device", m.named)
	}
	looking, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() { h.lookout.run(looking) })

	var value []string
	for _, p := range o.Addresses {
		value = append(value, p.Addr().String())
	}
	e := c.Election(name, recipes.ElectionOptions{TTL: o.TTL, ExactTTL: true, Priority: o.Priority, Health: h.health})
	return e.Run(ctx, strings.Join(value, " "), func(ctx context.Context, l *recipes.Leadership) error {
		err := h.lead(ctx, l)
		h.lookout.setEnded(err)
		return err
	})
}

// health is the election's health check. It logs a failure only if the reason differs from the last one.
func (h *holder) health(ctx context.Context) error {
	failure := ""
	err := h.fit()
	if err != nil {
		failure = err.Error()
	} else if h.Health != nil {
		if err = h.Health(ctx); err != nil {
			failure = "check" // the caller's error may have a new text each time, which would flood the log
			err = fmt.Errorf("its check fails: %w", err)
		}
	}
	if errors.Is(ctx.Err(), context.Canceled) { // a cancelled check says nothing about the machine
		return err
	}
	if failure == h.failure {
		return err
	}
	h.failure = failure
	h.lookout.setUnfit(err)
	if errors.Is(err, ErrDevice) {
		h.Logger.Warn("this machine waits for a device for the virtual IP", "why", reasonOf(err))
	} else if err != nil {
		h.Logger.Warn("this machine is not fit for the virtual IP", "why", reasonOf(err))
	}
	return err
}

// fit returns nil if the network lets this machine have the addresses. After the link has changed, fit fails for
// linkSettle, because the switch may not forward packets yet.
func (h *holder) fit() error {
	if err := cmp.Or(h.machine.survey(), h.lookout.conflict()); err != nil {
		return err
	}
	device := h.machine.placement().device
	now, err := h.machine.link(device)
	if h.seen != (link{}) && now != h.seen {
		h.changed = time.Now()
	}
	h.seen = now
	switch {
	case err != nil:
		return err
	case time.Since(h.changed) < linkSettle:
		return fmt.Errorf("the link of %s has only just come back", device)
	}
	return nil
}

// lead holds the addresses for one term. Election.Run resigns only after lead has returned, so this machine has
// stopped answering before the next leader begins.
func (h *holder) lead(ctx context.Context, l *recipes.Leadership) error {
	if err := h.lookout.checkNodes(ctx); err != nil {
		return err // the next health check logs a conflict
	}
	h.resets.Wait() // a reset from the last term must not end connections of this term
	t := &term{machine: h.machine}
	if err := t.renew(l); err != nil {
		h.Logger.Warn("this machine cannot take the virtual IP", "why", err)
		return errors.Join(err, t.end())
	}
	h.Logger.Info("this machine has the virtual IP", "fence", l.Fence())
	h.lookout.holds.Store(true)
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var result error
	returned := make(chan struct{})
	go func() {
		defer close(returned)
		result = h.While(ctx, leadership{l})
	}()
	why := h.keep(t, l, returned)
	stop(cmp.Or(why, errReturned))
	err := t.end()
	h.lookout.holds.Store(false)
	h.resets.Go(func() { // in the background, because listing all connections would delay the next holder
		if err := h.machine.resetOwnConnections(h.machine.addresses); err != nil {
			h.Logger.Warn("this machine's own connections to the virtual IP may hang", "why", err)
		}
	})
	h.Logger.Info("this machine has given up the virtual IP", "why", errors.Join(context.Cause(ctx), err))
	<-returned
	if why != nil && !errors.Is(result, recipes.ErrStandDown) {
		result = why
	}
	return errors.Join(result, err)
}

var errReturned = errors.New("the work that runs with it has ended")

// leadership gives Options.While only the methods of Term, so that While cannot resign before the addresses are gone.
type leadership struct{ Term }

// keep renews the virtual addresses, and the firewall rules that let their packets pass. It ends when the parameter
// returned is closed. If the lease is lost or a renewal fails before that, keep returns the error.
func (h *holder) keep(t *term, l *recipes.Leadership, returned <-chan struct{}) error {
	longest := min(h.TTL/5, renewMost)
	for renewed := time.Now(); ; {
		select {
		case <-returned:
			return nil
		case <-l.Lost():
			return l.Err()
		case <-time.After(min(untilNewDeadline(h.TTL, time.Until(t.until)), longest)):
		}
		if l.Deadline().Equal(t.until) && time.Since(renewed) < longest {
			continue
		}
		renewed = time.Now()
		if err := t.renew(l); err != nil {
			return err
		}
	}
}

// untilNewDeadline returns how long to wait before reading the lease's deadline again. The lease gets a new deadline
// when about two thirds of its TTL are left, so the caller polls quickly from then on. The sooner the firewall rules
// have the new deadline, the longer the process may stall without losing packets.
func untilNewDeadline(ttl, left time.Duration) time.Duration {
	return max(left-ttl/3*2, ttl/50)
}
