package listen

import (
	"errors"
	"math/rand/v2"
	"net"
	"runtime"
	"strconv"
	"sync"
	"syscall"
)

// This file reserves ports for tests and for the nodes of peer dev, which must know a port before they listen on it. No
// other user of this package gets a reserved port, in this process or another.

// The ports are below two ranges: the one from which nodes choose their ports, and the kernel's
// range for outgoing connections. So a restarted node finds its ports still free.
const (
	firstPort   = 10000
	numPorts    = 10000
	maxAttempts = 1000
)

// ReservePorts returns the first of size consecutive ports on which nobody listens, and a function that
// releases them. Call it once nothing will listen there any more.
func ReservePorts(size int) (port int, release func(), err error) {
	for range maxAttempts {
		port = firstPort + rand.N(numPorts-size+1)
		if release, ok := claimRange(port, size); ok {
			if canListen(port, size) {
				return port, release, nil
			}
			release()
		}
	}
	return 0, nil, errors.New("find free ports: none between 10000 and 20000")
}

// claimRange reserves ports against all other users of this package.
func claimRange(port, size int) (release func(), ok bool) {
	var held []func()
	release = func() {
		for _, f := range held {
			f()
		}
	}
	for p := port; p < port+size; p++ {
		f, ok := claim(p)
		if !ok {
			release()
			return nil, false
		}
		held = append(held, f)
	}
	return release, true
}

// claimed has the ports of this process, each with the socket that reserves it. The reference keeps
// the garbage collector from closing that socket.
var claimed sync.Map

// claim reserves a port by an abstract socket, which only Linux has. Its name belongs to one process at a time, and is
// freed however that process ends. Like ports, such names are separate in each network namespace.
func claim(port int) (release func(), ok bool) {
	if runtime.GOOS != "linux" {
		_, taken := claimed.LoadOrStore(port, true)
		return func() { claimed.Delete(port) }, !taken
	}
	c, err := net.ListenPacket("unixgram", "@quorate-test-port-"+strconv.Itoa(port))
	if err != nil {
		return nil, false
	}
	claimed.Store(port, c)
	return func() {
		claimed.CompareAndDelete(port, c)
		c.Close()
	}, true
}

// canListen checks that the ports can be opened. No child process may start meanwhile, since it would
// keep the sockets open a little longer. (Elsewhere opening a socket takes this lock itself.)
func canListen(port, size int) bool {
	if runtime.GOOS == "linux" {
		syscall.ForkLock.RLock()
		defer syscall.ForkLock.RUnlock() // once they are closed
	}
	for p := port; p < port+size; p++ {
		l, err := net.Listen("tcp", ":"+strconv.Itoa(p))
		if err != nil {
			return false
		}
		defer l.Close()
		u, err := net.ListenPacket("udp", ":"+strconv.Itoa(p))
		if err != nil {
			return false
		}
		defer u.Close()
	}
	return true
}
