//go:build unix

package embed

import "golang.org/x/sys/unix"

// BreakPort shuts down the raft port's listening socket, as ss -K does.
func (m *Member) BreakPort() error {
	c, err := m.port.TCP().SyscallConn()
	if err != nil {
		return err
	}
	var broken error
	if err := c.Control(func(fd uintptr) { broken = unix.Shutdown(int(fd), unix.SHUT_RDWR) }); err != nil {
		return err
	}
	return broken
}
