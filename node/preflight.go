package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/internal/fips"
	"github.com/quorate/quorate/internal/listen"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/datadir"
)

// Preflight returns the error with which [Start] would refuse to begin. It checks the
// configuration, the data directory, the sockets, the addresses and the ports, and changes nothing.
// A node that already runs with this configuration is not an error. Preflight reads neither the
// secret nor certificates.
func (c Config) Preflight() error {
	if err := c.check(); err != nil {
		return err
	}
	if err := fips.Check(); err != nil {
		return err
	}
	for _, dir := range []string{c.DataDir, c.WALDir} {
		if err := makeable(dir); err != nil {
			return datadir.Refuse("the data directory "+dir+" cannot be created", err.Error(), "set it elsewhere, or create it for this user", err)
		}
	}
	var in Inspection
	if err := in.look(c); err != nil {
		return err
	}
	if c.Socket != "" || c.DataDir != "" {
		if err := c.checkSockets(in.Running); err != nil {
			return err
		}
	}
	if len(c.Join) == 0 || c.Client || in.Running {
		return nil
	}
	return c.checkNetwork()
}

// checkSockets returns why the sockets could not be opened. The argument running says that this node
// already has them open.
func (c Config) checkSockets(running bool) error {
	s, err := planSockets(c, c.DataDir)
	if err != nil {
		return err
	}
	dir := filepath.Dir(s.control)
	switch err := s.checkDir(); {
	case errors.Is(err, fs.ErrNotExist):
		if err := makeable(dir); err != nil {
			return socketProblem("the directory "+dir+" of the socket cannot be created", err.Error(), "create it for this user, or set Socket (--socket) elsewhere", errors.Join(ErrSocket, err))
		}
		return nil
	case err != nil:
		return err
	}
	for _, path := range []string{s.control, s.etcd} {
		if fi, err := os.Lstat(path); err == nil && fi.Mode()&fs.ModeSocket == 0 {
			return notSocket(path)
		}
	}
	if running {
		return nil
	}
	_, err = listen.Stale(s.control)
	return inTheWay(s.control, err)
}

// checkNetwork returns why others could not reach this node. It opens the ports for a moment.
func (c Config) checkNetwork() error {
	list, err := c.joinList()
	if err != nil {
		return err
	}
	listen := listenAddr(c.Listen, list.Addrs)
	var kept bootstrap.Ports
	if s, err := bootstrap.LoadState(c.DataDir); err == nil {
		kept = s.Ports
	}
	opened, err := bootstrap.Bind(listen, c.ports(), kept)
	if err != nil {
		return err
	}
	opened.Close()
	search, port := c.search(list, nil), opened.Ports.Gossip
	find := bootstrap.OwnAddr{Explicit: c.Advertise, Listen: listen, Seeds: list.Addrs, Port: port, Unlisted: len(list.Addrs) < len(c.Join) || c.Discover != nil}
	if _, _, err = find.Find(); err != nil && find.Unlisted && c.Discover == nil { // DNS may find the address
		_, _, err = find.Locate(context.Background(), search, c.is(list, port), nil).Find()
	}
	if err != nil && c.Discover != nil && len(list.Addrs) == 0 {
		return nil // Discover may find the address, but is not called here
	}
	if err != nil && kept != (bootstrap.Ports{}) {
		return nil // Start goes on with the address that the node had
	}
	return err
}

// makeable returns why this user cannot create the directory. It returns nil if the directory
// exists or can be created.
func makeable(dir string) error {
	if dir == "" {
		return nil
	}
	for at := dir; ; at = filepath.Dir(at) {
		fi, err := os.Stat(at)
		switch {
		case errors.Is(err, fs.ErrNotExist) && at != filepath.Dir(at):
			continue
		case err != nil:
			return err
		case !fi.IsDir():
			return fmt.Errorf("%s: %w", problem.Word(at), syscall.ENOTDIR)
		case at == dir:
			return nil
		}
		const writeAndSearch = 3 // W_OK and X_OK
		if err := syscall.Access(at, writeAndSearch); err != nil {
			return fmt.Errorf("%s: %w", problem.Word(at), err)
		}
		return nil
	}
}
