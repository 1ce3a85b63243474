package core

import "github.com/quorate/quorate/internal/hostaddr"

// warnOfTemporaryAddresses warns if the kernel gives connections to other nodes a source address that will expire.
func (c *Core) warnOfTemporaryAddresses() {
	cl := c.Cluster()
	if cl == nil {
		return
	}
	if device, prefers := hostaddr.PrefersTemporary(cl.Own.Gossip.Addr()); prefers {
		c.Log.Warn("connections to other nodes use temporary IPv6 addresses",
			"why", "privacy extensions are on for "+device+"; when such an address expires, its connections stall, and locks can be lost",
			"do", "run sysctl -w net/ipv6/conf/"+device+"/use_tempaddr=1, make that permanent in the network's configuration, and restart the node")
	}
}
