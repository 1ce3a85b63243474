package main

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/node"
)

var errBusy = errors.New("the secret is still being changed; the overview leads to that change")

// A secretChange is one call of ChangeSecret. It outlives the request, since it may wait for the user to enter codes.
type secretChange struct {
	step   atomic.Pointer[node.SecretStep]
	done   atomic.Bool // result and err are set
	result node.SecretChanged
	err    error
}

func (a *admin) changeSecret(ctx context.Context, r *http.Request, v *view) error {
	c, last := &secretChange{}, a.change.Load()
	opts := node.ChangeSecretOptions{ByCode: r.PostFormValue("by-code") != "", Progress: func(s node.SecretStep) { c.step.Store(&s) }}
	opts.Without = r.PostForm["without"]
	if (last != nil && !last.done.Load()) || !a.change.CompareAndSwap(last, c) {
		return errBusy
	}
	go func() { // exits when the node closes
		c.result, c.err = a.n.ChangeSecret(context.Background(), opts)
		c.done.Store(true)
	}()
	return a.awaitSecret(ctx, r, v)
}

// awaitSecret waits until the change is over, or has a code to show.
func (a *admin) awaitSecret(ctx context.Context, _ *http.Request, v *view) error {
	c := a.change.Load()
	if c == nil {
		return errStale
	}
	for ; !c.done.Load(); time.Sleep(100 * time.Millisecond) {
		if s := c.step.Load(); s != nil && s.Code != "" && s.Code == a.n.Pairing().Invitation.Code {
			v.Step = *s
			return nil
		}
		if ctx.Err() != nil {
			return errBusy
		}
	}
	v.Done = []string{"The secret is changed on " + strings.Join(c.result.Machines, ", ") + "."}
	for _, name := range c.result.Without {
		v.Done = append(v.Done, name+" is shut out. To let it in again, choose “Invite a machine” here, and type the code there.")
	}
	return c.err
}
