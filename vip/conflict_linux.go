package vip

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"
)

var errNodesUnknown = errors.New("its node has not reported in time which addresses the cluster's machines have")

// readNodes notes whether a node of the cluster uses one of the addresses. It reads two lists. etcd's member list
// includes members that are switched off. The node's list includes nodes that have no member.
//
// If a list cannot be read, its last result stands. So a client that may not read a list can still hold an address.
func (l *lookout) readNodes(ctx context.Context) {
	members, membersErr := l.client.Etcd().MemberList(ctx, clientv3.WithSerializable())
	running, runningErr := l.client.Advertised(ctx)
	l.mu.Lock()
	defer l.mu.Unlock()
	if membersErr == nil {
		l.listed = l.conflictWithMembers(members)
	}
	if runningErr == nil {
		l.advertised = l.conflictWithRunning(running)
	}
	if ctx.Err() == nil {
		l.nodesRead = true
	}
}

// conflictWithMembers skips this machine's member, which may still be listed with a former address.
func (l *lookout) conflictWithMembers(list *clientv3.MemberListResponse) error {
	for _, m := range list.Members {
		isOwn := m.Name != "" && m.Name == l.client.Node()
		for _, peerURL := range m.PeerURLs {
			if a := addressIn(peerURL); !isOwn && slices.Contains(l.addresses, a) {
				return fmt.Errorf("%v is the address of the member %s, which would be cut off; choose a free address, or remove that member if it is permanently gone", a, cmp.Or(m.Name, "that is joining"))
			}
		}
	}
	return nil
}

// conflictWithRunning includes this machine's node, which would be cut off when the address moves away.
func (l *lookout) conflictWithRunning(names map[string]string) error {
	for _, a := range l.addresses {
		if name, found := names[a.String()]; found {
			return fmt.Errorf("%v is the address that the node %q advertises, which would be cut off; choose a free address, or correct advertise on that node", a, name)
		}
	}
	return nil
}

// addressIn returns the zero Addr if the URL has no IP address.
func addressIn(peerURL string) netip.Addr {
	u, err := url.Parse(peerURL)
	if err != nil {
		return netip.Addr{}
	}
	a, _ := netip.ParseAddr(u.Hostname())
	return a.Unmap().WithZone("")
}

// conflict returns an error if a node used one of the addresses at the last look.
func (l *lookout) conflict() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return cmp.Or(l.advertised, l.listed)
}

func (l *lookout) knowsNodes() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.nodesRead
}

// checkNodes returns an error if a virtual IP is also the real address of a cluster node. It is called before this
// machine takes the virtual IPs. It reads the nodes' addresses if they are not yet known, and fails if it cannot.
func (l *lookout) checkNodes(ctx context.Context) error {
	if !l.knowsNodes() {
		ctx, cancel := context.WithTimeout(ctx, lookTimeout)
		defer cancel()
		l.readNodes(ctx)
	}
	if !l.knowsNodes() {
		return errNodesUnknown
	}
	return l.conflict()
}
