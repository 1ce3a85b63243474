package recipes

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/internal/settingform"
	"github.com/quorate/quorate/recipes/internal/backlog"
)

// Warn tells of a failure: it goes to Options.Logger and Options.Notify, and so to the node's events.
// Of one type and name five are told in a minute, and thirty of one type. The packages schedule and
// setting call it.
func (c *Client) Warn(e Event) { c.observer.Warn(observe.Event(e)) }

// resultOf says how the metrics count a verdict.
func resultOf(v backlog.Verdict) observe.Result {
	switch {
	case v.Fate == backlog.Done:
		return observe.Done
	case v.Fate == backlog.Dead:
		return observe.Dead
	case v.Uncounted:
		return observe.Later
	}
	return observe.Failed
}

// failureOf returns nil unless the verdict is about a failure.
func failureOf(v backlog.Verdict) error {
	if v.Fate == backlog.Done || v.Uncounted {
		return nil
	}
	return errors.New(v.Why)
}

// refusals are the versions of settings that a client refuses. While there are any, the client is an
// instance of the service settingform.Refusers. So they end with the process, and survive a lost lease.
type refusals struct {
	mu sync.Mutex
	of map[string]Applied
	me *Registration // nil while there are none
}

// NoteSetting records what this process thinks of the newest version of a setting; package setting
// calls it. A refusal is told once, by Warn, and is shown to other processes until a call names
// another version. Any other error is told by Warn only. NoteSetting does not wait.
func (c *Client) NoteSetting(name string, a Applied) {
	e := Event{Type: "setting_failed", Name: name, Text: fmt.Sprintf("version %d was not applied, and is tried again", a.Version), Error: a.Error}
	if a.Refused {
		e.Type, e.Text = "setting_refused", fmt.Sprintf("version %d is refused, and the last good one stays", a.Version)
	}
	if news := c.refusals.note(c, name, a); a.Error != "" && (news || !a.Refused) {
		c.Warn(e)
	}
}

// note reports whether the refusals have changed.
func (r *refusals) note(c *Client, name string, a Applied) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	// A handle of another type may accept the same version. That does not end the refusal.
	was, known := r.of[name]
	if known && was.Version == a.Version && was.Write == a.Write || !known && !a.Refused {
		return false
	}
	if !a.Refused {
		a = Applied{}
	}
	r.of = with(r.of, name, a)
	var err error
	switch {
	case r.me == nil && a.Refused:
		owner := map[string]string{"owner": strings.ToValidUTF8(c.opt.Owner, "")}
		r.me, err = c.Register(context.Background(), Instance{Service: settingform.Refusers, Addr: NoAddr, Metadata: owner}, RegisterOptions{NoWait: true})
	case r.me != nil && len(r.of) == 0:
		r.me.cancel()
		r.me = nil
	}
	if r.me != nil {
		err = r.me.SetApplied(name, a)
	}
	if err != nil {
		c.engine.Log.Debug("a refusal is not shown to other processes", "setting", name, "error", err)
	}
	return true
}
