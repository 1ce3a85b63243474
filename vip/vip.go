package vip

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/recipes"
)

// DefaultTTL outlasts a raft election with the default timing.
const DefaultTTL = 3 * time.Second

// maxAddresses keeps the gate's transaction within the buffer of a socket.
const maxAddresses = 64

var (
	// ErrAddress: an address cannot be a virtual IP.
	// Why: there is none or there are more than 64, one is given twice, or one is no address of a single machine.
	// Do: give free addresses of the machines' network, such as 10.0.0.100.
	ErrAddress = errors.New("address not acceptable")

	// ErrDevice: there is no network device for the addresses.
	// Why: the device is missing or is no Ethernet device, or none is named and no single one is in the addresses' subnet.
	// Do: name one of the devices that `ip address` shows; or set Options.WaitForDevice, if the network may come up later.
	ErrDevice = errors.New("no such network device")

	// ErrInUse: the name or an address is in use on this machine.
	// Why: another call holds it or waits for it, or the address was put on a device in another way.
	// Do: stop the other program, or choose another address.
	ErrInUse = errors.New("in use on this machine")

	// ErrUnsupported: this process cannot hold an address safely.
	// Why: it lacks CAP_NET_ADMIN or CAP_NET_RAW, or the kernel lacks a part of nftables or IPv6.
	// Do: grant the capabilities, and use Linux 5.16 or later.
	ErrUnsupported = errors.New("not possible for this process")
)

// Options are options for Hold. Only Addresses is required.
type Options struct {
	// Addresses move together; IPv4 and IPv6, at most 64. The length of a prefix matters only if the device has no
	// address of its own in that subnet: the holder then gets a route to it. Otherwise the address is never the source
	// of connections to other machines. Once the device has such an address, the length is dropped permanently.
	Addresses []netip.Prefix

	// Device is the name of the Ethernet device that gets the addresses. If empty, it is the one that has
	// an address of its own in their subnet.
	Device string

	// WaitForDevice makes Hold wait for the network instead of returning ErrDevice: until the device is there, has an
	// address in the subnet unless it is named, and has IPv6 if that is needed. Without Device, the addresses also
	// follow their subnet to another device. Set it in a program that starts at boot, when DHCP may not have answered.
	WaitForDevice bool

	// TTL is how long the addresses are unreachable after their holder has died. If that machine led raft
	// too, an election comes on top. If zero, DefaultTTL. It is kept to the millisecond, and must be at least
	// recipes.MinLockTTL, which says what a short one needs.
	TTL time.Duration

	// Priority and Health are those of recipes.ElectionOptions. So a machine that returns never takes the
	// addresses from their holder.
	Priority int
	Health   func(ctx context.Context) error

	// While, if set, runs while this machine has the addresses. Its context ends when they are to move, and
	// they stay until it has returned, unless the lease or the link is lost. If it returns by itself they move
	// too, and its result counts as in recipes.Election.Run.
	While func(ctx context.Context, t Term) error

	// Logger records when the addresses are acquired and released. If nil, nothing is logged.
	Logger *slog.Logger
}

// A Term is the time in which this machine has the addresses. Its methods are those of recipes.Held. It
// cannot be released: the addresses must go first.
type Term interface {
	Key() string
	Fence() int64
	Guard() clientv3.Cmp
	Deadline() time.Time
	Valid() bool
}

// Hold campaigns in the election of that name, and assigns the addresses to this machine whenever it leads. It
// announces them to the neighbours, and restores them if another program removes them. This machine is not a candidate
// while the device has no link or has lost its route to their subnet, or while a cluster node advertises one of the
// addresses. Observers of the election see the addresses as its value.
//
// Hold reports two problems to its node: vip-no-holder when the election has had no leader for 20 s, and
// vip-two-names when one of the addresses is also configured under another name. The leader that has been a
// candidate for longer then has that address. The other one has only its remaining addresses, and waits if it has none.
//
// Hold first removes what a killed call with that name has left on this machine. It returns as recipes.Election.Run
// does: when ctx is done, or the client is closed. The addresses and the gate are gone by then. At the start it may
// return ErrAddress, ErrDevice, ErrInUse, ErrUnsupported, recipes.ErrName or recipes.ErrTTL.
func Hold(ctx context.Context, s recipes.Source, name string, o Options) error {
	if err := checkAddresses(o.Addresses); err != nil {
		return err
	}
	o.TTL = cmp.Or(o.TTL, DefaultTTL)
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.While == nil {
		o.While = func(ctx context.Context, _ Term) error { <-ctx.Done(); return nil }
	}
	return hold(ctx, s.Recipes(), name, o)
}

func checkAddresses(all []netip.Prefix) error {
	if len(all) == 0 || len(all) > maxAddresses {
		return addressError(fmt.Sprintf("%d addresses are given", len(all)), fmt.Sprintf("one name has 1 to %d", maxAddresses))
	}
	for i, p := range all {
		switch a := p.Addr(); {
		case !p.IsValid() || p.Bits() == 0:
			return addressError(fmt.Sprintf("address %d has no valid prefix", i+1), "its length must be 1 to 32, or to 128 for IPv6")
		case a.Is4In6():
			return addressError(a.String()+" is an IPv4-mapped IPv6 address", "write it as "+a.Unmap().String())
		case !a.IsGlobalUnicast() && !a.IsLinkLocalUnicast():
			return addressError(a.String()+" cannot be a virtual IP", "it is not a unicast address")
		case slices.ContainsFunc(all[:i], func(q netip.Prefix) bool { return q.Addr() == a }):
			return addressError(a.String()+" is given twice", "another address may be meant")
		}
		if err := checkHost(p.Addr(), p); err != nil {
			return err
		}
	}
	return nil
}

// checkHost rejects the network and broadcast addresses of a subnet.
func checkHost(a netip.Addr, subnet netip.Prefix) error {
	isNetwork := a == subnet.Masked().Addr()
	isBroadcast := a.Is4() && !subnet.Contains(a.Next())
	if a.BitLen()-subnet.Bits() > 1 && (isNetwork || isBroadcast) {
		return addressError(a.String()+" cannot be a virtual IP", fmt.Sprintf("it stands for the whole subnet %v", subnet.Masked()))
	}
	return nil
}

func addressError(what, why string) error {
	return problem.Refuse(ErrAddress, "vip-address", what, why, "use free addresses of the machines' network, such as 10.0.0.100")
}
