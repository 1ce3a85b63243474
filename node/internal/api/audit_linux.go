package api

import (
	"net"
	"strconv"

	"golang.org/x/sys/unix"
)

// processOf returns the process that has opened the connection.
func processOf(c *net.UnixConn) (p peerProcess) {
	raw, err := c.SyscallConn()
	if err != nil {
		return p
	}
	raw.Control(func(fd uintptr) {
		if cred, err := unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED); err == nil {
			p = peerProcess{int(cred.Pid), strconv.FormatUint(uint64(cred.Uid), 10)}
		}
	})
	return p
}
