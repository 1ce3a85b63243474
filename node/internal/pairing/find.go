package pairing

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/quorate/quorate/bootstrap/gossip"
)

// No memberlist packet begins with these strings: a memberlist packet with a label begins with the byte 244.
const (
	findMagic = "quorate find 1\n"
	hereMagic = "quorate here 1\n"
)

const (
	queryInterval = 250 * time.Millisecond
	queryRounds   = 12
	maxTries      = 3  // inviters at which one Find tries the code
	maxDials      = 12 // addresses that one Find dials
)

// IsPacket reports whether a packet belongs to pairing.
func IsPacket(p []byte) bool {
	return bytes.HasPrefix(p, []byte(findMagic)) || bytes.HasPrefix(p, []byte(hereMagic))
}

// Respond returns the response to a packet, or nil. A closed invitation still responds, so that the other machine can
// report that to its user. i may be nil.
func (i *Invitation) Respond(packet []byte, rpcPort uint16) []byte {
	if i == nil || string(packet) != findMagic+i.Code.tag() {
		return nil
	}
	return fmt.Appendf(nil, "%s%s %d %s", hereMagic, i.Code.tag(), rpcPort, hex.EncodeToString(i.salt[:4]))
}

// An inviter is one address of an invitation. A machine with several addresses responds from each.
type inviter struct {
	rpc netip.AddrPort
	id  string
}

func parseResponse(packet []byte, from netip.Addr, tag string) (inviter, bool) {
	rest, ok := strings.CutPrefix(string(packet), hereMagic+tag+" ")
	words := strings.Fields(rest)
	if !ok || len(words) < 2 || len(words[1]) > 32 {
		return inviter{}, false
	}
	port, err := strconv.ParseUint(words[0], 10, 16)
	return inviter{netip.AddrPortFrom(from.Unmap(), uint16(port)), words[1]}, err == nil && port != 0
}

// A Finder looks for the inviter of one code.
type Finder struct {
	code  Code
	found chan inviter
}

// NewFinder returns a Finder, on which Find may be called only once.
func NewFinder(code Code) *Finder { return &Finder{code: code, found: make(chan inviter, 64)} }

// HandlePacket processes a received packet without blocking. f may be nil.
func (f *Finder) HandlePacket(packet []byte, from netip.AddrPort) {
	if f == nil {
		return
	}
	if who, ok := parseResponse(packet, from.Addr(), f.code.tag()); ok {
		select {
		case f.found <- who:
		default:
		}
	}
}

// Find sends queries from udp to the addresses in to, and tries the code at the machines that respond. The caller reads
// udp, and passes its packets to HandlePacket. Find returns the grant and where it came from.
func (f *Finder) Find(ctx context.Context, udp *net.UDPConn, to []netip.AddrPort, req Request) (Grant, netip.AddrPort, error) {
	t := time.NewTicker(queryInterval)
	defer t.Stop()
	var dialled []netip.AddrPort
	var tried []string
	failure := ErrNoInviter
	f.sendQuery(udp, to, 0)
	for round, last := 1, queryRounds; round <= last && len(tried) < maxTries && len(dialled) < maxDials; {
		select {
		case <-ctx.Done():
			return Grant{}, netip.AddrPort{}, context.Cause(ctx)
		case <-t.C:
			f.sendQuery(udp, to, round)
			round++
		case who := <-f.found:
			if slices.Contains(tried, who.id) || slices.Contains(dialled, who.rpc) { // each try would cost a guess
				continue
			}
			dialled = append(dialled, who.rpc)
			g, err := RequestGrant(ctx, who.rpc, f.code, req)
			if err == nil || errors.Is(err, ErrDenied) || errors.Is(err, ErrOtherCluster) { // that machine knew the code
				return g, who.rpc, err
			}
			if errors.Is(failure, ErrNoInviter) || errors.Is(err, ErrWrongCode) {
				failure = err
			}
			if !errors.Is(err, ErrNoInviter) { // another invitation may begin with the same characters
				tried, last = append(tried, who.id), min(last, round+2)
			}
		}
	}
	return Grant{}, netip.AddrPort{}, failure
}

// sendQuery leaves out IPv6 in the first round: responses over IPv6 come from link-local
// addresses, which do not show which network a cluster can use.
func (f *Finder) sendQuery(udp *net.UDPConn, to []netip.AddrPort, round int) {
	for _, a := range to {
		if round > 0 || a.Addr().Is4() {
			udp.WriteToUDPAddrPort([]byte(findMagic+f.code.tag()), a) // a network may be down
		}
	}
}

// Neighbours returns the broadcast and multicast addresses of this machine's networks, with that port.
func Neighbours(port uint16) (all []netip.AddrPort) {
	interfaces, _ := net.Interfaces() // after an error the list is empty, and nobody is asked
	for _, i := range interfaces {
		if i.Flags&net.FlagUp == 0 || i.Flags&net.FlagLoopback != 0 {
			continue
		}
		addrs, _ := i.Addrs()
		for _, a := range addrs {
			if n, ok := a.(*net.IPNet); ok {
				if to := netip.AddrPortFrom(gossip.Broadcast(n, i.Name), port); to.IsValid() && !slices.Contains(all, to) {
					all = append(all, to)
				}
			}
		}
	}
	return all
}

// Listen passes the packets of udp to HandlePacket, until udp is closed.
func (f *Finder) Listen(udp *net.UDPConn) {
	for buf := make([]byte, 256); ; {
		n, from, err := udp.ReadFromUDPAddrPort(buf)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		f.HandlePacket(buf[:n], from)
	}
}
