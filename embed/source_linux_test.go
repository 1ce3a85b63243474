package embed_test

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// A member connects to an IPv6 peer with the socket option that avoids temporary source addresses.
func TestRaftPrefersStableSource(t *testing.T) {
	t.Parallel()
	peer, err := net.Listen("tcp", "[::1]:0")
	if err != nil {
		t.Skip(err)
	}
	defer peer.Close()
	files, err := newKeys(t, "acme").WriteFiles(filepath.Join(t.TempDir(), "tls"), 0, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	c := fastConfig(t)
	c.PeerURL, c.ListenURL, c.PeerTLS = "https://[::1]:1", "https://[::1]:0", peerTLS(files)
	c.InitialCluster = map[string]string{c.Name: c.PeerURL, "b": fmt.Sprint("https://", peer.Addr())}
	start(t, c)
	eventually(t, "a connection to the peer prefers a stable source", func() bool {
		return prefersStableSource(peer.Addr().(*net.TCPAddr).AddrPort())
	})
}

// prefersStableSource reports whether this process has a connection to peer with IPV6_PREFER_SRC_PUBLIC.
func prefersStableSource(peer netip.AddrPort) bool {
	const preferPublic = 0x0002
	files, _ := os.ReadDir("/proc/self/fd")
	for _, f := range files {
		fd, _ := strconv.Atoi(f.Name())
		remote, _ := unix.Getpeername(fd)
		if to, ok := remote.(*unix.SockaddrInet6); ok && to.Port == int(peer.Port()) {
			if flags, _ := unix.GetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_ADDR_PREFERENCES); flags&preferPublic != 0 {
				return true
			}
		}
	}
	return false
}
