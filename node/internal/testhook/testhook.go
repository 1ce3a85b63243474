// Package testhook lets nodetest reach into a node. It carries the options that only tests need, so
// that Config needs no fields for them. Programs cannot import it.
package testhook

import (
	"context"
	"crypto/tls"
	"net/netip"
	"time"

	"github.com/quorate/quorate/bootstrap/gossip"
	"github.com/quorate/quorate/embed"
)

// A Hook is handed to node.Start in its context. The zero Hook changes nothing.
type Hook struct {
	// Gate is what the node's gossip and cluster RPC pass through.
	Gate *gossip.Gate

	// Raft is called before the member first starts. It gets the raft address that the other
	// members use, and the server and client TLS configurations. The hook listens on that address
	// itself from then on, and returns the address on which the member must listen instead.
	Raft func(public netip.AddrPort, server, client *tls.Config) (inner netip.AddrPort, err error)

	// Resolve replaces DNS for the names in Config.Join.
	Resolve func(ctx context.Context, host string) ([]netip.Addr, error)

	// PairedListen and PairedPort replace Config.Listen and Config.BasePort for a paired
	// node, whose configuration has no such fields. With PairedListen set, the node does not
	// broadcast to find an inviter. It contacts only the addresses that InviterAddrs returns.
	PairedListen string
	PairedPort   int
	InviterAddrs func() []netip.AddrPort

	// CloseOverhead, if set, replaces the usual time that Close may take beyond CloseTimeout.
	CloseOverhead time.Duration

	// Kill is set by Start. It stops the node like a killed process, as far as that is possible
	// inside a process. Shut the Gate before calling it.
	Kill func()

	// Member is set by Start. It returns the node's member, or nil, and a channel that is closed when
	// that changes.
	Member func() (*embed.Member, <-chan struct{})
}

type key struct{}

// With returns a context for node.Start.
func With(ctx context.Context, h *Hook) context.Context { return context.WithValue(ctx, key{}, h) }

// From returns the hook in ctx, never nil.
func From(ctx context.Context) *Hook {
	if h, ok := ctx.Value(key{}).(*Hook); ok {
		return h
	}
	return &Hook{}
}
