// Package sharedetcd protects the recipes from what a program does to the etcd client that it shares with them. The
// program may close that client, or wrap its services with a key prefix.
package sharedetcd

import (
	"context"
	"sync/atomic"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/namespace"
)

// state travels in the context of a shared client.
type state struct {
	ctx     context.Context
	release func() error
	watcher clientv3.Watcher       // as it was before the program could wrap it
	prefix  atomic.Pointer[string] // nil until one is detected
}

type stateKey struct{}

// NewContext returns the context for the configuration of a shared client. The client's services work until ctx is
// cancelled, even if the client is closed. release closes them, and may be nil.
func NewContext(ctx context.Context, release func() error) context.Context {
	return context.WithValue(ctx, stateKey{}, &state{ctx: ctx, release: release})
}

func stateOf(c *clientv3.Client) *state {
	if c.Ctx() == nil { // a struct literal
		return nil
	}
	s, _ := c.Ctx().Value(stateKey{}).(*state)
	return s
}

// Lifetime returns a context that is cancelled when c stops working. It is c.Ctx() unless c is shared.
func Lifetime(c *clientv3.Client) context.Context {
	if s := stateOf(c); s != nil {
		return s.ctx
	}
	return c.Ctx()
}

// Release closes the services behind a shared client. Only their owner may call it.
func Release(c *clientv3.Client) error {
	if s := stateOf(c); s != nil && s.release != nil {
		return s.release()
	}
	return nil
}

// Watcher returns c.Watcher, or a replacement if the program has prefixed and then closed c. A closed watcher of
// package namespace ends its watches at random.
func Watcher(c *clientv3.Client) clientv3.Watcher {
	s := stateOf(c)
	if s == nil || c.Ctx().Err() == nil || s.prefix.Load() == nil {
		return c.Watcher
	}
	return namespace.NewWatcher(s.watcher, *s.prefix.Load())
}
