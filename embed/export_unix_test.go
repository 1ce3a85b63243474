//go:build unix

package embed

import (
	"context"
	"syscall"

	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.uber.org/zap"
	"golang.org/x/sys/unix"

	"github.com/quorate/quorate/embed/internal/etcdpatch"
)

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

// StartWithStuckEtcd starts a member whose etcd finds the disk full, while a step of the start waits for ever.
func StartWithStuckEtcd(c Config) error {
	_, err := startWith(context.Background(), c, func(srv *etcdserver.EtcdServer) (etcdpatch.Private, []string) {
		go srv.Logger().Fatal("failed to commit tx", zap.Error(syscall.ENOSPC))
		select {}
	})
	return err
}
