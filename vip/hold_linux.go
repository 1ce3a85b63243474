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
	renewMost  = 500 * time.Millisecond // between two renewals of the gate
	linkSettle = time.Second            // how long a link must have been back before the machine is a candidate
)

// A holder is one call of Hold.
type holder struct {
	Options
	machine *machine
	lookout *lookout
	resets  sync.WaitGroup // of the connections that the last term has left

	// Of the health check, which runs one at a time:
	seen    link
	changed time.Time // when seen last changed
	failure string    // the kind of the last result; empty if it passed
}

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

// health is the election's health check. It tells when the machine begins to fail, or fails for another reason.
func (h *holder) health(ctx context.Context) error {
	failure := ""
	err := h.fit()
	if err != nil {
		failure = err.Error()
	} else if h.Health != nil {
		if err = h.Health(ctx); err != nil {
			failure = "check" // its text may differ each time
			err = fmt.Errorf("its check fails: %w", err)
		}
	}
	if errors.Is(ctx.Err(), context.Canceled) { // nobody waits for the answer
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

// fit returns nil if the network lets this machine have the addresses. A port of a switch may need a moment to
// forward after its link is back.
func (h *holder) fit() error {
	if err := cmp.Or(h.machine.survey(), h.lookout.conflict()); err != nil {
		return err
	}
	device := h.machine.placement().device
	now, err := h.machine.link(device)
	if h.seen != (link{}) && now != h.seen {
		h.changed = time.Now()
	}
	switch h.seen = now; {
	case err != nil:
		return err
	case time.Since(h.changed) < linkSettle:
		return fmt.Errorf("the link of %s has only just come back", device)
	}
	return nil
}

// lead holds the addresses for one term. Run resigns only after it has returned.
func (h *holder) lead(ctx context.Context, l *recipes.Leadership) error {
	if err := h.lookout.checkNodes(ctx); err != nil {
		return err // the next health check logs a conflict
	}
	h.resets.Wait()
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
	h.resets.Go(func() { // the next holder need not wait for a search through all connections
		if err := h.machine.resetOwnConnections(h.machine.addresses); err != nil {
			h.Logger.Warn("this machine's own connections to the virtual IP may hang", "why", err)
		}
	})
	h.Logger.Info("this machine has given up the virtual IP", "why", errors.Join(context.Cause(ctx), err))
	if <-returned; why != nil && !errors.Is(result, recipes.ErrStandDown) {
		result = why
	}
	return errors.Join(result, err)
}

var errReturned = errors.New("the work that runs with it has ended")

// leadership hides the methods that would resign.
type leadership struct{ Term }

// keep renews the term until returned is closed, or returns why the addresses must go before that.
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

// untilNewDeadline returns when to look for a new deadline. The gate closes a little early, and makes up for that by
// following the lease closely. A lease is renewed when just over two thirds of its TTL are left.
func untilNewDeadline(ttl, left time.Duration) time.Duration {
	return max(left-ttl/3*2, ttl/50)
}
