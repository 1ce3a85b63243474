package appwall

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
	return k.Password != o.Password || (k.Guard != o.Guard && k.Guard != GuardLoopback && o.Guard != GuardLoopback)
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

// Announce publishes this node's port to the other nodes, and reads theirs, until the World is closed.
func (w *World) Announce() {
	w.wg.Go(func() {
		var lease int64
		var published string
		for interval := time.Second; ; interval = min(2*interval, portTTL/4) { // nodes that start together learn of each other at once
			delay := interval
			if err := w.announce(&lease, &published); err != nil {
				delay = time.Second
			}
			select {
			case <-w.ctx.Done():
				return
			case <-time.After(delay):
			}
		}
	})
}

// Unlike returns the ports of other nodes whose kind differs from that of this node's port.
func (w *World) Unlike() []Port {
	if all := w.mismatched.Load(); all != nil {
		return *all
	}
	return nil
}

// announce renews the lease or grants a new one, and puts the port's records on it unless they are unchanged.
func (w *World) announce(lease *int64, published *string) error {
	ctx, cancel := context.WithTimeout(space.Reserve(w.ctx), requestTimeout) // workers find the ports by these records
	defer cancel()
	if *lease != 0 {
		in, err := w.lease.LeaseKeepAlive(ctx)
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
		resp, err := w.lease.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: int64(portTTL.Seconds())})
		if err != nil {
			return err
		}
		*lease, *published = resp.ID, ""
	}
	if records := w.portRecords(); fmt.Sprint(records) != *published {
		write := &pb.TxnRequest{}
		for kind, text := range records {
			key := w.part.metaKey(kind + w.cfg.NodeID)
			op := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: []byte(text), Lease: *lease}}}
			write.Success = append(write.Success, op)
		}
		if _, err := w.kv.Txn(ctx, write); err != nil {
			return err
		}
		*published = fmt.Sprint(records)
	}
	all, err := w.part.Ports(ctx)
	if err == nil {
		w.mismatched.Store(new(slices.DeleteFunc(all, func(p Port) bool { return p.Node == w.cfg.NodeID || !p.Differs(w.kind()) })))
	}
	return err
}

func (w *World) kind() Kind { return Kind{w.cfg.Guard, w.cfg.Password != ""} }

// portRecords returns what this node publishes about its port, by key prefix.
func (w *World) portRecords() map[string]string {
	var urls []string
	auth := "open"
	if w.cfg.Public {
		urls = w.cfg.PortURLs()
	}
	if w.cfg.Password != "" {
		auth = "password"
	}
	return map[string]string{
		"who/":  fmt.Sprintf("%x %s", w.memberID(), w.cfg.NodeName),
		"kind/": fmt.Sprintf("%s %s %s", w.cfg.Guard, auth, strings.Join(urls, " ")),
	}
}
