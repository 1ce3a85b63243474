package vip

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// A socketID is the kernel's struct inet_diag_sockid: two ports, two addresses, a device and a cookie.
type socketID [48]byte

// endpoints returns the local and the remote address. A socket of IPv6 may carry IPv4.
func (id socketID) endpoints(family byte) (local, remote netip.Addr) {
	if family == unix.AF_INET {
		return netip.AddrFrom4([4]byte(id[4:])), netip.AddrFrom4([4]byte(id[20:]))
	}
	return netip.AddrFrom16([16]byte(id[4:])).Unmap(), netip.AddrFrom16([16]byte(id[20:])).Unmap()
}

// socketRequest returns a struct inet_diag_req_v2 for the TCP sockets on which a program may wait.
func socketRequest(family byte, id socketID) []byte {
	const states = 1<<unix.BPF_TCP_ESTABLISHED | 1<<unix.BPF_TCP_SYN_SENT | 1<<unix.BPF_TCP_FIN_WAIT1 | 1<<unix.BPF_TCP_FIN_WAIT2 | 1<<unix.BPF_TCP_CLOSE_WAIT
	return slices.Concat([]byte{family, unix.IPPROTO_TCP, 0, 0}, hostOrder(states), id[:])
}

var errNoReset = errors.New("this kernel cannot close a connection; it needs CONFIG_INET_DIAG_DESTROY")

// resetOwnConnections aborts local programs' connections to addresses that this machine no longer has. Linux makes a
// local address the source of the connections to it. So their packets cannot leave the machine, and the next holder
// cannot reset them.
//
// Connections from other machines stay: the next holder resets them, and they resume if the addresses return here.
func (m *machine) resetOwnConnections(addresses []netip.Addr) error {
	if m.sockets == nil {
		return errNoReset
	}
	for _, family := range []byte{unix.AF_INET, unix.AF_INET6} {
		own, err := m.ownConnections(family, addresses)
		if err != nil {
			return fmt.Errorf("list the connections: %w", err)
		}
		for _, id := range own {
			_, err := m.sockets.Execute(message(unix.SOCK_DESTROY, netlink.Acknowledge, socketRequest(family, id)))
			switch {
			case err == nil, errors.Is(err, unix.ENOENT), errors.Is(err, unix.ESTALE): // it may have ended by itself
			case errors.Is(err, unix.EOPNOTSUPP):
				return errNoReset
			default:
				return fmt.Errorf("close a connection: %w", err)
			}
		}
	}
	return nil
}

// ownConnections returns the sockets that have one of the addresses at both ends.
func (m *machine) ownConnections(family byte, addresses []netip.Addr) (own []socketID, err error) {
	if _, err := m.sockets.Send(message(unix.SOCK_DIAG_BY_FAMILY, netlink.Dump, socketRequest(family, socketID{}))); err != nil {
		return nil, err
	}
	for socket, err := range m.sockets.ReceiveIter() { // a proxy may have too many to keep them all
		if err != nil {
			return nil, err
		}
		id := socketID(socket.Data[4:])
		if local, remote := id.endpoints(family); slices.Contains(addresses, local) && slices.Contains(addresses, remote) {
			own = append(own, id)
		}
	}
	return own, nil
}
