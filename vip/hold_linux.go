package vip

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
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

	// Of the health check, which runs one at a time:
	seen    link
	changed time.Time // when seen last changed
	failed  bool
}

func hold(ctx context.Context, c *recipes.Client, name string, o Options) error {
	m, err := openMachine(name, o.Addresses, o.Device)
	if err != nil {
		return err
	}
	defer m.close()
	h := &holder{Options: o, machine: m}
	h.Logger = o.Logger.With("name", name, "addresses", o.Addresses, "device", m.device)
	var value []string
	for _, p := range o.Addresses {
		value = append(value, p.Addr().String())
	}
	e := c.Election(name, recipes.ElectionOptions{TTL: o.TTL, ExactTTL: true, Priority: o.Priority, Health: h.health})
	return e.Run(ctx, strings.Join(value, " "), h.lead)
}

// health is fit, and tells when a machine begins to fail.
func (h *holder) health(ctx context.Context) error {
	err := h.fit(ctx)
	if errors.Is(ctx.Err(), context.Canceled) { // nobody waits for the answer
		return err
	}
	if err != nil && !h.failed {
		h.Logger.Warn("this machine is not fit for the virtual IP", "why", err)
	}
	h.failed = err != nil
	return err
}

// fit returns nil if this machine could have the addresses. A port of a switch may need a moment to forward
// after its link is back.
func (h *holder) fit(ctx context.Context) error {
	now, err := h.machine.link()
	if h.seen != (link{}) && now != h.seen {
		h.changed = time.Now()
	}
	switch h.seen = now; {
	case err != nil:
		return err
	case time.Since(h.changed) < linkSettle:
		return fmt.Errorf("the link of %s has only just come back", h.machine.device)
	case h.Health != nil:
		return h.Health(ctx)
	}
	return nil
}

// lead holds the addresses for one term. Run resigns only after it has returned.
func (h *holder) lead(ctx context.Context, l *recipes.Leadership) error {
	t := &term{machine: h.machine}
	if err := t.renew(l); err != nil {
		h.Logger.Warn("this machine cannot take the virtual IP", "why", err)
		return errors.Join(err, t.end())
	}
	h.Logger.Info("this machine has the virtual IP", "fence", l.Fence())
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
	tick := time.NewTicker(min(h.TTL/5, renewMost))
	defer tick.Stop()
	for {
		select {
		case <-returned:
			return nil
		case <-l.Lost():
			return l.Err()
		case <-tick.C:
			if err := t.renew(l); err != nil {
				return err
			}
		}
	}
}
