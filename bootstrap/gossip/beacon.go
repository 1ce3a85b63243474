package gossip

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"net"
	"net/netip"
	"slices"

	"github.com/quorate/quorate/bootstrap/rules"
)

// If a member sees no majority of the join list, all nodes may have new addresses. So with each retry its node also
// broadcasts a beacon with its address on the local network; the wire format names it a "call". The beacon is encrypted
// and authenticated with the gossip key. A receiver tries to join that address, so a replay only causes another
// attempt.

// beaconMagic is no prefix of a memberlist packet: those begin with the byte 244 when a label is set.
var beaconMagic = []byte("quorate call 1\n")

// sealBeacon returns the encrypted packet that announces the address at.
func sealBeacon(key []byte, cluster string, at netip.AddrPort) []byte {
	nonce := make([]byte, 12)
	rand.Read(nonce)
	packet := append(bytes.Clone(beaconMagic), nonce...)
	return beaconCipher(key).Seal(packet, nonce, []byte(at.String()), append(bytes.Clone(beaconMagic), cluster...))
}

// openBeacon decrypts a beacon from a node of this cluster.
func openBeacon(key []byte, cluster string, packet []byte) (netip.AddrPort, bool) {
	b, ok := bytes.CutPrefix(packet, beaconMagic)
	if !ok || len(b) < 12 {
		return netip.AddrPort{}, false
	}
	text, err := beaconCipher(key).Open(nil, b[:12], b[12:], append(bytes.Clone(beaconMagic), cluster...))
	if err != nil {
		return netip.AddrPort{}, false
	}
	at, err := netip.ParseAddrPort(string(text))
	return at, err == nil && rules.Reachable(at)
}

func beaconCipher(key []byte) cipher.AEAD {
	block, err := aes.NewCipher(key)
	if err != nil {
		panic(err) // Config.check has checked the key's length
	}
	aead, err := cipher.NewGCM(block)
	if err != nil {
		panic(err) // cannot happen with AES
	}
	return aead
}

// IsCall reports whether a packet has the form of a discovery beacon, which a node broadcasts when it has lost its
// peers.
func IsCall(packet []byte) bool { return bytes.HasPrefix(packet, beaconMagic) }

// handleBeacon reports whether the packet is a beacon.
func (g *Gossip) handleBeacon(packet []byte) bool {
	if !IsCall(packet) {
		return false
	}
	for _, key := range g.keyring.GetKeys() {
		if at, ok := openBeacon(key, g.cfg.Cluster, packet); ok && at != g.cfg.Self.Gossip {
			g.AddTargets(at)
		}
		if at, ok := openBeacon(key, g.cfg.Cluster+proxyBeaconSuffix, packet); ok && g.memberHash() != "" {
			g.AddTargets(at)
		}
	}
	return true
}

// lostMajority reports whether this node has data and sees no majority of the join list.
func (g *Gossip) lostMajority() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	alive := 1
	for _, p := range g.peers {
		if p.Alive {
			alive++
		}
	}
	return (g.self.Phase == "member" || g.self.Phase == "started") && alive < rules.Quorum(len(g.cfg.Seeds)+len(g.cfg.Named))
}

// sendBeacon broadcasts this node's address on its own network, to the ports of the join list.
func (g *Gossip) sendBeacon(cluster string) {
	own := g.cfg.Self.Gossip
	if own.Addr().IsLoopback() {
		return
	}
	packet := sealBeacon(g.keyring.GetPrimaryKey(), cluster, own)
	ports := slices.Compact(slices.Sorted(slices.Values(g.cfg.Named)))
	for _, s := range g.cfg.Seeds {
		if !slices.Contains(ports, s.Port()) {
			ports = append(ports, s.Port())
		}
	}
	for _, all := range broadcastAddrs(own.Addr()) {
		for _, port := range ports {
			if err := g.transport.send(packet, netip.AddrPortFrom(all, port)); err != nil {
				g.log.Debug("broadcast to the other nodes", "to", all, "err", err)
			}
		}
	}
}

// broadcastAddrs returns the broadcast addresses of the networks that own is on.
func broadcastAddrs(own netip.Addr) []netip.Addr {
	interfaces, err := net.Interfaces()
	if err != nil {
		return nil
	}
	var all []netip.Addr
	for _, i := range interfaces {
		addrs, _ := i.Addrs()
		for _, a := range addrs {
			if n, ok := a.(*net.IPNet); ok && n.IP.Equal(own.AsSlice()) {
				if to := Broadcast(n, i.Name); to.IsValid() {
					all = append(all, to)
				}
			}
		}
	}
	return all
}

// Broadcast returns the broadcast address of a network, or the all-nodes address for IPv6.
// For a point-to-point link it returns the zero Addr.
func Broadcast(n *net.IPNet, zone string) netip.Addr {
	ip := n.IP.To4()
	if ip == nil {
		return netip.IPv6LinkLocalAllNodes().WithZone(zone)
	}
	ones, bits := n.Mask.Size()
	if bits-ones < 2 {
		return netip.Addr{}
	}
	mask := n.Mask[len(n.Mask)-4:]
	all := [4]byte{}
	for i := range all {
		all[i] = ip[i] | ^mask[i]
	}
	return netip.AddrFrom4(all)
}
