package vip

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

const (
	drop, accept = 0, 1 // verdicts
	metaTime     = 30   // NFT_META_TIME_NS
)

// A table collects the requests that make the gate's table in one family.
type table struct {
	gate     *gate
	family   byte
	requests []netlink.Message
	rules    int
}

func (t *table) add(kind int, attrs ...[]byte) {
	t.requests = append(t.requests, t.gate.request(t.family, kind, attrs...))
}

func (t *table) addChain(name string) {
	t.add(unix.NFT_MSG_NEWCHAIN, stringAttr(unix.NFTA_CHAIN_NAME, name))
}

// addHook adds a chain through which the kernel passes packets. Only the family netdev has a device.
func (t *table) addHook(name string, hook, priority int32, device string) {
	at := [][]byte{int32Attr(unix.NFTA_HOOK_HOOKNUM, hook), int32Attr(unix.NFTA_HOOK_PRIORITY, priority)}
	if t.family == unix.NFPROTO_NETDEV {
		at = append(at, stringAttr(unix.NFTA_HOOK_DEV, device))
	}
	t.add(unix.NFT_MSG_NEWCHAIN, stringAttr(unix.NFTA_CHAIN_NAME, name),
		stringAttr(unix.NFTA_CHAIN_TYPE, "filter"), nested(unix.NFTA_CHAIN_HOOK, at...))
}

func (t *table) addRule(chain string, comment []byte, exprs ...[]byte) {
	t.rules++
	t.add(unix.NFT_MSG_NEWRULE, stringAttr(unix.NFTA_RULE_CHAIN, chain), nested(unix.NFTA_RULE_EXPRESSIONS, exprs...), comment)
}

// addSet adds a set that rules can fill, and whose elements have timeouts.
func (t *table) addSet(name string, keys []byte) {
	id := int32(t.family)<<16 | int32(len(t.requests)) // unique in the transaction
	t.add(unix.NFT_MSG_NEWSET, stringAttr(unix.NFTA_SET_NAME, name), int32Attr(unix.NFTA_SET_ID, id),
		int32Attr(unix.NFTA_SET_FLAGS, unix.NFT_SET_TIMEOUT|unix.NFT_SET_EVAL), keys)
}

// markKeys describes keys of four bytes. The kernel reads only the length; the type is for the program nft.
func markKeys() []byte {
	const typeMark = 19
	return slices.Concat(int32Attr(unix.NFTA_SET_KEY_TYPE, typeMark), int32Attr(unix.NFTA_SET_KEY_LEN, 4))
}

// dateKeys describes keys that are readings of the wall clock. Its user data means "typeof meta time, in the host's
// byte order". Without that, nft could not load what it has listed.
func dateKeys() []byte {
	const typeDate = 43
	const byteOrder, ofHost = 0, 1
	const typeOf, kind, data = 3, 0, 1
	const kindMeta, metaKey = 9, 0
	udata := slices.Concat(
		userData(byteOrder, hostOrder(ofHost)),
		userData(typeOf, userData(kind, hostOrder(kindMeta)), userData(data, userData(metaKey, hostOrder(metaTime)))))
	return slices.Concat(int32Attr(unix.NFTA_SET_KEY_TYPE, typeDate), int32Attr(unix.NFTA_SET_KEY_LEN, 8), attr(unix.NFTA_SET_USERDATA, udata))
}

// userData encodes data that the kernel keeps for nft: its type, length and value.
func userData(kind byte, parts ...[]byte) []byte {
	value := slices.Concat(parts...)
	return append([]byte{kind, byte(len(value))}, value...)
}

// request returns a request about the table. In each kind of request, the table is attribute 1.
func (g *gate) request(family byte, kind int, attrs ...[]byte) netlink.Message {
	var flags netlink.HeaderFlags
	switch kind {
	case unix.NFT_MSG_NEWRULE:
		flags = netlink.Create | netlink.Append
	case unix.NFT_MSG_NEWTABLE, unix.NFT_MSG_NEWCHAIN, unix.NFT_MSG_NEWSET:
		flags = netlink.Create
	}
	return message(netlink.HeaderType(unix.NFNL_SUBSYS_NFTABLES<<8|kind), flags, []byte{family, unix.NFNETLINK_V0, 0, 0},
		stringAttr(unix.NFTA_TABLE_NAME, g.table), slices.Concat(attrs...))
}

// commit sends one transaction. The kernel reports each error, but only the last request asks for a
// confirmation. So the first response reports whether all went well.
func (g *gate) commit(requests []netlink.Message) error {
	requests[len(requests)-1].Header.Flags |= netlink.Acknowledge
	head := append([]byte{unix.AF_UNSPEC, unix.NFNETLINK_V0}, bigEndian(unix.NFNL_SUBSYS_NFTABLES)...)
	_, err := g.conn.SendMessages(slices.Concat([]netlink.Message{message(unix.NFNL_MSG_BATCH_BEGIN, 0, head)},
		requests, []netlink.Message{message(unix.NFNL_MSG_BATCH_END, 0, head)}))
	if err == nil {
		_, err = g.conn.Receive()
	}
	if err != nil {
		g.drainSocket()
		return fmt.Errorf("change the nftables table %s: %w", g.table, err)
	}
	return nil
}

// drainSocket empties the socket, so that the next transaction does not take an old confirmation for its
// own. The kernel has written all responses before the send returns.
func (g *gate) drainSocket() {
	if raw, err := g.conn.SyscallConn(); err == nil {
		raw.Control(func(fd uintptr) {
			for err == nil || err == unix.ENOBUFS || err == unix.EINTR {
				_, _, err = unix.Recvfrom(int(fd), make([]byte, 1), unix.MSG_DONTWAIT)
			}
		})
	}
}

// The expressions of rules. All of them work on the first register.

func expr(name string, attrs ...[]byte) []byte {
	return nested(unix.NFTA_LIST_ELEM, stringAttr(unix.NFTA_EXPR_NAME, name), nested(unix.NFTA_EXPR_DATA, attrs...))
}

func dataAttr(kind uint16, b []byte) []byte { return nested(kind, attr(unix.NFTA_DATA_VALUE, b)) }

func meta(key int32) []byte {
	return expr("meta", int32Attr(unix.NFTA_META_KEY, key), int32Attr(unix.NFTA_META_DREG, unix.NFT_REG_1))
}

func setMark() []byte {
	return expr("meta", int32Attr(unix.NFTA_META_KEY, unix.NFT_META_MARK), int32Attr(unix.NFTA_META_SREG, unix.NFT_REG_1))
}

func load(offset, size int32) []byte {
	return expr("payload", int32Attr(unix.NFTA_PAYLOAD_DREG, unix.NFT_REG_1), int32Attr(unix.NFTA_PAYLOAD_BASE, unix.NFT_PAYLOAD_NETWORK_HEADER),
		int32Attr(unix.NFTA_PAYLOAD_OFFSET, offset), int32Attr(unix.NFTA_PAYLOAD_LEN, size))
}

// bitwise changes the register to (register AND mask) XOR xor.
func bitwise(mask, xor []byte) []byte {
	return expr("bitwise", int32Attr(unix.NFTA_BITWISE_SREG, unix.NFT_REG_1), int32Attr(unix.NFTA_BITWISE_DREG, unix.NFT_REG_1),
		int32Attr(unix.NFTA_BITWISE_LEN, int32(len(mask))), dataAttr(unix.NFTA_BITWISE_MASK, mask), dataAttr(unix.NFTA_BITWISE_XOR, xor))
}

// zero loads a constant key, in a form that nft can list.
func zero() []byte { return append(meta(unix.NFT_META_MARK), bitwise(hostOrder(0), hostOrder(0))...) }

func equals(b []byte) []byte { return compare(unix.NFT_CMP_EQ, b) }

func compare(op int32, b []byte) []byte {
	return expr("cmp", int32Attr(unix.NFTA_CMP_SREG, unix.NFT_REG_1), int32Attr(unix.NFTA_CMP_OP, op), dataAttr(unix.NFTA_CMP_DATA, b))
}

func metaIs(key int32, b []byte) []byte { return append(meta(key), equals(b)...) }

func fieldIs(f field, a netip.Addr) []byte {
	return slices.Concat(metaIs(unix.NFT_META_PROTOCOL, bigEndian(f.protocol)), load(f.offset, f.size), equals(a.AsSlice()))
}

func inSet(set string) []byte {
	return expr("lookup", stringAttr(unix.NFTA_LOOKUP_SET, set), int32Attr(unix.NFTA_LOOKUP_SREG, unix.NFT_REG_1))
}

// store puts the register into a set. If the set has that key, only an update gives it the new timeout.
func store(op int32, set string, timeout time.Duration) []byte {
	return expr("dynset", stringAttr(unix.NFTA_DYNSET_SET_NAME, set),
		int32Attr(unix.NFTA_DYNSET_OP, op), int32Attr(unix.NFTA_DYNSET_SREG_KEY, unix.NFT_REG_1),
		attr(unix.NFTA_DYNSET_TIMEOUT, binary.BigEndian.AppendUint64(nil, uint64(timeout.Milliseconds()))))
}

func verdict(code int32, chain string) []byte {
	to := [][]byte{int32Attr(unix.NFTA_VERDICT_CODE, code)}
	if chain != "" {
		to = append(to, stringAttr(unix.NFTA_VERDICT_CHAIN, chain))
	}
	return expr("immediate", int32Attr(unix.NFTA_IMMEDIATE_DREG, unix.NFT_REG_VERDICT),
		nested(unix.NFTA_IMMEDIATE_DATA, nested(unix.NFTA_DATA_VERDICT, to...)))
}
