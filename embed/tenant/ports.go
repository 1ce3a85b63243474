package tenant

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quorate/quorate/internal/space"
)

// A Guard says how a port admits connections. The values are a stored format.
type Guard string

const (
	GuardLoopback Guard = "loopback" // by being on loopback
	GuardPlain    Guard = "plain"    // by the caller's network
	GuardCluster  Guard = "cluster"  // by a certificate that was issued for the application
	GuardOwnCA    Guard = "own-ca"   // by any certificate of a CA of the user's own
	GuardTLS      Guard = "tls"      // all are admitted, over TLS; a password follows
)

// A Kind says what a client needs for a port.
type Kind struct {
	Guard    Guard
	Password bool
}

// Differs reports whether one of two ports of an application lacks a check of the other. A port on loopback
// needs no certificates, so only its password counts.
func (k Kind) Differs(o Kind) bool {
	bothOnNetwork := k.Guard != GuardLoopback && o.Guard != GuardLoopback
	return k.Password != o.Password || (k.Guard != o.Guard && bothOnNetwork)
}

// A Port is one node's port of an application, as that node has published it.
type Port struct {
	Kind
	URL      string // the first of its URLs; empty unless other machines reach it
	Node     string // the node's ID
	Name     string
	MemberID uint64

	urls string // with spaces between them, so that ports can be compared
}

// URLs returns all URLs at which other machines reach the port.
func (p Port) URLs() []string { return strings.Fields(p.urls) }

// Ports returns the application's ports on all nodes, with serializable reads.
func (p Part) Ports(ctx context.Context) ([]Port, error) {
	records := map[string]map[string]string{}
	for _, kind := range []string{"kind/", "who/"} {
		prefix := p.metaKey(kind)
		resp, err := p.kv.Range(ctx, &pb.RangeRequest{Key: prefix, RangeEnd: prefixEnd(prefix), Serializable: true})
		if err != nil {
			return nil, err
		}
		for _, kv := range resp.Kvs {
			node := string(kv.Key[len(prefix):])
			if records[node] == nil {
				records[node] = map[string]string{}
			}
			records[node][kind] = string(kv.Value)
		}
	}
	var all []Port
	for _, node := range slices.Sorted(maps.Keys(records)) {
		words := strings.SplitN(records[node]["kind/"], " ", 3)
		if len(words) != 3 {
			continue
		}
		port := Port{Kind: Kind{Guard(words[0]), words[1] == "password"}, urls: words[2], Node: node, Name: node, MemberID: syntheticMemberID(node)}
		port.URL, _, _ = strings.Cut(port.urls, " ")
		hex, name, _ := strings.Cut(records[node]["who/"], " ")
		if id, err := strconv.ParseUint(hex, 16, 64); err == nil {
			port.MemberID, port.Name = id, name
		}
		all = append(all, port)
	}
	return all, nil
}

// portTTL is how long other nodes still list the port of a node that is down. A restart takes less time than that.
const portTTL = time.Minute

// Announce publishes this node's port to the other nodes, and reads theirs, until the Namespace is closed.
func (ns *Namespace) Announce() {
	ns.wg.Go(func() {
		var lease int64
		var published string
		for interval := time.Second; ; interval = min(2*interval, portTTL/4) { // nodes that start together learn of each other at once
			delay := interval
			if err := ns.announce(&lease, &published); err != nil {
				delay = time.Second
			}
			select {
			case <-ns.ctx.Done():
				return
			case <-time.After(delay):
			}
		}
	})
}

// Unlike returns the ports of other nodes whose kind differs from that of this node's port.
func (ns *Namespace) Unlike() []Port {
	if all := ns.mismatched.Load(); all != nil {
		return *all
	}
	return nil
}

// announce renews the lease or grants a new one, and puts the port's records on it unless they are unchanged.
func (ns *Namespace) announce(lease *int64, published *string) error {
	ctx, cancel := context.WithTimeout(space.Reserve(ns.ctx), requestTimeout) // workers find the ports by these records
	defer cancel()
	if *lease != 0 {
		in, err := ns.lease.LeaseKeepAlive(ctx)
		if err != nil {
			return err
		}
		if err := in.Send(&pb.LeaseKeepAliveRequest{ID: *lease}); err != nil {
			return err
		}
		resp, err := in.Recv()
		if err != nil {
			return err
		}
		if resp.TTL <= 0 {
			*lease = 0
		}
	}
	if *lease == 0 {
		resp, err := ns.lease.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: int64(portTTL.Seconds())})
		if err != nil {
			return err
		}
		*lease, *published = resp.ID, ""
	}
	if records := ns.portRecords(); fmt.Sprint(records) != *published {
		write := &pb.TxnRequest{}
		for kind, text := range records {
			key := ns.part.metaKey(kind + ns.cfg.NodeID)
			op := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: []byte(text), Lease: *lease}}}
			write.Success = append(write.Success, op)
		}
		if _, err := ns.kv.Txn(ctx, write); err != nil {
			return err
		}
		*published = fmt.Sprint(records)
	}
	all, err := ns.part.Ports(ctx)
	if err == nil {
		ns.mismatched.Store(new(slices.DeleteFunc(all, func(p Port) bool { return p.Node == ns.cfg.NodeID || !p.Differs(ns.kind()) })))
	}
	return err
}

func (ns *Namespace) kind() Kind { return Kind{ns.cfg.Guard, ns.cfg.Password != ""} }

// portRecords returns what this node publishes about its port, by key prefix.
func (ns *Namespace) portRecords() map[string]string {
	var urls []string
	auth := "open"
	if ns.cfg.Public {
		urls = ns.cfg.PortURLs()
	}
	if ns.cfg.Password != "" {
		auth = "password"
	}
	return map[string]string{
		"who/":  fmt.Sprintf("%x %s", ns.memberID(), ns.cfg.NodeName),
		"kind/": fmt.Sprintf("%s %s %s", ns.cfg.Guard, auth, strings.Join(urls, " ")),
	}
}
