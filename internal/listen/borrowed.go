package listen

import (
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"

	"github.com/quorate/quorate/internal/osdep"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/process"
)

// ErrBorrowed says that a port is in use only as the source port of an outgoing connection. That cause passes.
var ErrBorrowed = errors.New("an outgoing connection has borrowed the port")

// Explain returns p as an error that wraps err, an error from opening a port. If that port is in use although nothing
// listens there, it replaces the cause and the advice, and the error wraps ErrBorrowed too.
func Explain(p problem.Problem, err error) *problem.Error {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Addr != nil && errors.Is(err, osdep.EADDRINUSE) {
		_, text, _ := net.SplitHostPort(op.Addr.String())
		if port, _ := strconv.Atoi(text); port != 0 && isBorrowed(op.Addr.Network(), port) {
			p.Why = "nothing listens there, but the kernel gave it to an outgoing connection as its source port"
			p.Do = fmt.Sprintf("wait until that connection is closed, or close it (ss -antup 'sport = :%d'); "+
				"to prevent this, add the node's ports to the sysctl net.ipv4.ip_local_reserved_ports", port)
			err = errors.Join(ErrBorrowed, err)
		}
	}
	return &problem.Error{Problem: p, Err: err}
}

// isBorrowed reports whether the kernel's tables for the network, "tcp" or "udp", show no listener on the port. It
// returns false if there are no such tables.
func isBorrowed(network string, port int) bool {
	const local, remote = 1, 2 // columns
	ipv4 := process.ReadProc("self/net/" + network)
	for line := range strings.Lines(ipv4 + "\n" + process.ReadProc("self/net/"+network+"6")) {
		cells := strings.Fields(line)
		if len(cells) > remote && strings.HasSuffix(cells[local], fmt.Sprintf(":%04X", port)) && strings.HasSuffix(cells[remote], ":0000") {
			return false
		}
	}
	return ipv4 != ""
}
