package appport

import (
	"bufio"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/user"
	"slices"
	"strconv"
	"strings"
)

// A Group says which users of this machine may use a port: the members of a Unix group, root, and the user of
// this process. It works on Linux only.
type Group struct {
	Name string
	ID   int

	owner func(from, to netip.AddrPort) (uid int, err error) // replaces ownerOf in tests
}

// authorize returns an error unless the process at the other end may connect.
func (g *Group) authorize(c net.Conn) error {
	owner := ownerOf
	if g.owner != nil {
		owner = g.owner
	}
	uid, err := owner(unmapped(c.RemoteAddr()), unmapped(c.LocalAddr()))
	if err != nil {
		return err
	}
	if uid == 0 || uid == os.Geteuid() {
		return nil
	}
	u, err := user.LookupId(strconv.Itoa(uid))
	if err != nil {
		return fmt.Errorf("user %d is unknown on this machine, so it is not in the group %s", uid, g.Name)
	}
	groups, err := u.GroupIds()
	if err != nil {
		return fmt.Errorf("the groups of user %s cannot be read: %w", u.Username, err)
	}
	if !slices.Contains(groups, strconv.Itoa(g.ID)) {
		return fmt.Errorf("user %s is not in the group %s", u.Username, g.Name)
	}
	return nil
}

// isLocalAddr reports whether a caller has one of this machine's addresses. A local user can choose any of
// them. In doubt it returns true, so that the kernel must name the user.
func isLocalAddr(from netip.Addr) bool {
	if from.IsLoopback() {
		return true
	}
	own, err := net.InterfaceAddrs()
	return err != nil || slices.ContainsFunc(own, func(a net.Addr) bool {
		n, ok := a.(*net.IPNet)
		return ok && n.IP.Equal(from.AsSlice())
	})
}

func unmapped(a net.Addr) netip.AddrPort {
	at := a.(*net.TCPAddr).AddrPort()
	return netip.AddrPortFrom(at.Addr().Unmap().WithZone(""), at.Port())
}

var errNoOwner = errors.New("the kernel knows no process for this connection")

// ownerOf asks the kernel which user has the other end of a local connection.
func ownerOf(from, to netip.AddrPort) (int, error) {
	for range 3 { // a read may miss a line if the table changes meanwhile
		for _, path := range []string{"/proc/self/net/tcp", "/proc/self/net/tcp6"} {
			table, err := os.Open(path)
			if err != nil {
				continue // a machine without IPv6 has no tcp6 table
			}
			uid, ok := findOwner(table, from, to)
			table.Close()
			if ok {
				return uid, nil
			}
		}
	}
	return 0, errNoOwner
}

// findOwner looks for a socket in one of the kernel's tables.
func findOwner(table io.Reader, from, to netip.AddrPort) (uid int, ok bool) {
	const local, remote, owner, inode = 1, 2, 7, 9 // columns
	port := fmt.Sprintf(":%04X ", from.Port())
	for lines := bufio.NewScanner(table); lines.Scan(); {
		if !strings.Contains(lines.Text(), port) {
			continue
		}
		cells := strings.Fields(lines.Text())
		if len(cells) <= inode || parseProcAddr(cells[local]) != from || parseProcAddr(cells[remote]) != to {
			continue
		}
		if cells[inode] == "0" { // its process has closed it, and the kernel shows it as root's
			continue
		}
		uid, err := strconv.Atoi(cells[owner])
		return uid, err == nil
	}
	return 0, false
}

// parseProcAddr reads an address as the kernel writes it: words of 32 bits in the machine's byte order.
func parseProcAddr(text string) netip.AddrPort {
	host, port, _ := strings.Cut(text, ":")
	b, err := hex.DecodeString(host)
	number, perr := strconv.ParseUint(port, 16, 16)
	if err != nil || perr != nil || (len(b) != 4 && len(b) != 16) {
		return netip.AddrPort{}
	}
	for i := 0; i < len(b); i += 4 {
		binary.NativeEndian.PutUint32(b[i:], binary.BigEndian.Uint32(b[i:]))
	}
	addr, _ := netip.AddrFromSlice(b)
	return netip.AddrPortFrom(addr.Unmap(), uint16(number))
}
