package vip

import (
	"encoding/binary"
	"os"
	"slices"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

func message(request netlink.HeaderType, flags netlink.HeaderFlags, parts ...[]byte) netlink.Message {
	return netlink.Message{Header: netlink.Header{Type: request, Flags: netlink.Request | flags}, Data: slices.Concat(parts...)}
}

// requestSucceeds sends a request that has one response, and reports whether that is no error. The kernel has written
// the answer before the send returns.
func requestSucceeds(socket *os.File, request netlink.Message) bool {
	request.Header.Length = uint32(unix.SizeofNlMsghdr + len(request.Data))
	b, err := request.MarshalBinary()
	if err == nil {
		_, err = socket.Write(b)
	}
	if err != nil {
		return false
	}
	var head [unix.SizeofNlMsghdr]byte // the kernel discards the rest
	_, _, err = unix.Recvfrom(int(socket.Fd()), head[:], unix.MSG_DONTWAIT)
	return err == nil && binary.NativeEndian.Uint16(head[4:]) != unix.NLMSG_ERROR
}

// attr encodes an attribute of a netlink message.
func attr(kind uint16, value []byte) []byte {
	size := unix.SizeofNlAttr + len(value)
	b := make([]byte, (size+3)&^3)
	binary.NativeEndian.PutUint16(b, uint16(size))
	binary.NativeEndian.PutUint16(b[2:], kind)
	copy(b[unix.SizeofNlAttr:], value)
	return b
}

func nested(kind uint16, attrs ...[]byte) []byte {
	return attr(kind|unix.NLA_F_NESTED, slices.Concat(attrs...))
}

func stringAttr(kind uint16, s string) []byte { return attr(kind, []byte(s+"\x00")) }

// int32Attr encodes a number as nftables reads it.
func int32Attr(kind uint16, n int32) []byte {
	return attr(kind, binary.BigEndian.AppendUint32(nil, uint32(n)))
}

func hostOrder(n uint32) []byte { return binary.NativeEndian.AppendUint32(nil, n) }

// parseAttrs decodes a response of the kernel. What cannot be read is missing.
func parseAttrs(b []byte) map[uint16][]byte {
	list, _ := netlink.UnmarshalAttributes(b)
	all := make(map[uint16][]byte, len(list))
	for _, a := range list {
		all[a.Type&^unix.NLA_F_NESTED] = a.Data
	}
	return all
}
