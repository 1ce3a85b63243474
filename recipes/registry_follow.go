package recipes

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/quorate/quorate/internal/wait"
)

// addressEvery is how often an instance that gave only its port asks for the node's address, and how long it waits.
const addressEvery = 2 * time.Second

// completeAddr puts the node's address before an Addr that is only a port, and returns that port. It leaves any other
// Addr as it is, and returns "".
func (c *Client) completeAddr(in *Instance) (port string, err error) {
	port = strings.TrimFunc(in.Addr, isBlank)
	if _, err := strconv.ParseUint(port, 10, 64); err != nil || c.opt.Address == nil {
		return "", nil
	}
	host, err := c.nodeAddress(c.engine.Open)
	if err != nil {
		return "", instanceError(fmt.Sprintf("the port %s cannot be registered alone", port), "the node does not report its address: "+err.Error(),
			"write host:port; or see whether the node runs, and is up to date: peer status")
	}
	in.Addr = net.JoinHostPort(host, port)
	return port, nil
}

func (c *Client) nodeAddress(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, addressEvery)
	defer cancel()
	return c.opt.Address(ctx)
}

// followLocked keeps the instance at that port of the node's address from now on. An empty port ends that.
func (r *Registration) followLocked(port string) {
	r.port = port
	if port != "" && !r.follows {
		r.follows = r.c.engine.Go(r.followNode)
	}
}

// followNode declares each new address of the node. While the node tells none, as in a restart, the last one stays.
func (r *Registration) followNode() {
	for wait.Sleep(r.ctx, addressEvery) {
		if host, err := r.c.nodeAddress(r.ctx); err == nil {
			r.moveTo(host)
		}
	}
}

func (r *Registration) moveTo(host string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if addr := net.JoinHostPort(host, r.port); r.port != "" && addr != r.in.Addr {
		r.in.Addr = addr
		r.changedLocked()
	}
}
