package bootstrap

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/bootstrap/rules"
)

// searchingClient starts a client whose join list has the names n1 to n3. resolve gets the number of each.
func (net *fakeNetwork) searchingClient(t *testing.T, resolve func(i int) error) *Client {
	list, err := ParseJoin([]string{"n1", "n2", "n3"}, BasePort)
	if err != nil {
		t.Fatal(err)
	}
	search := Search{Names: list.Names, Resolve: func(_ context.Context, host string) ([]netip.Addr, error) {
		i := int(host[1] - '0')
		if err := resolve(i); err != nil {
			return nil, err
		}
		return []netip.Addr{machineAt(i).Addr()}, nil
	}}
	c := StartClient(ClientConfig{
		State: net.saved, Cluster: "acme", Probe: net.probe, Logger: slog.New(slog.DiscardHandler), Save: func(rules.State) error { return nil },
		Local:  func(netip.Addr) bool { return false },
		Search: search, GossipPort: BasePort,
		RPCAddrs: func(gossip []netip.AddrPort) (addrs []netip.AddrPort) {
			for _, a := range gossip {
				addrs = append(addrs, netip.AddrPortFrom(a.Addr(), a.Port()+1))
			}
			return addrs
		},
	})
	t.Cleanup(c.Close)
	return c
}

// A round with the first name alone would wait for that machine, which is off.
func TestFirstRoundHasAllNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newFakeNetwork()
		net.addCluster(1, true, 3, 2)
		c := net.searchingClient(t, func(i int) error { time.Sleep(time.Duration(i) * time.Millisecond); return nil })
		time.Sleep(clientTimeout / 2)
		if s := c.Status(); !s.MayProxy {
			t.Errorf("the client is not served: %v", s.Problems)
		}
	})
}

// During a migration, the names lead to a second cluster while the client's own still runs.
func TestRestartedClientStaysWithItsCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newFakeNetwork()
		net.addCluster(2, true, 4, 5)
		net.addCluster(1, true, 1, 2, 3)
		net.saved.Peers = []rules.KnownNode{{ID: "id4", RPC: machineAt(4)}, {ID: "id5", RPC: machineAt(5)}}
		c := net.searchingClient(t, func(int) error { time.Sleep(time.Millisecond); return nil })
		if time.Sleep(time.Minute); c.Status().Leader != 4 {
			t.Errorf("the client uses %+v", c.Status().List)
		}
	})
}

func TestClientBlamesNamesOnlyIfNoneResolves(t *testing.T) {
	for _, lookupErr := range []error{nil, errors.New("no such host")} {
		synctest.Test(t, func(t *testing.T) {
			c := newFakeNetwork().searchingClient(t, func(int) error { time.Sleep(time.Second); return lookupErr })
			for _, finished := range []bool{false, true} {
				time.Sleep(750 * time.Millisecond)
				ps := c.Status().Problems
				if len(ps) == 0 || (ps[len(ps)-1].Why == nothingResolves) != (finished && lookupErr != nil) {
					t.Errorf("lookups finished: %v, with %v: %v", finished, lookupErr, ps)
				}
			}
		})
	}
}
