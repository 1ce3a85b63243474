package vip

import (
	"encoding/binary"
	"errors"
	"math/bits"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// The gate is open only while two nftables sets both allow it. One has the permitted slices, and the other has one
// element with a timeout. A renewal adds slices and restarts the timeout, but never beyond the lease's deadline.
//
// A renewal does not use an nftables transaction, because each commit forces all programs that are listing the firewall
// rules to restart their listing. Instead, the holder sends special packets, called frames, over the loopback device.
// Rules of the gate copy values from each frame into the sets, and then drop the frame.
//
// A timeout counts from the arrival of its frame. If the holder is paused just before it sends the frame, the timeout
// could end after the deadline. So the kernel must ignore a late frame, and tickets ensure that. A ticket is a serial
// number, which the kernel keeps in a third set for a short, fixed TTL.
//
// The gate has a table in each of three nftables families. For each table, the holder takes these steps:
//
//  1. It sends a first frame, the offer, with a new ticket and the slices that end before the deadline.
//  2. It waits until the ticket is in the kernel's set. That proves that the ticket's TTL has started.
//  3. It computes the time until the deadline, and subtracts the ticket's TTL. It chooses a timeout that is no
//     longer than the result.
//  4. It sends that timeout in a second frame, the confirmation. The kernel accepts the confirmation only while the
//     ticket is still in the set. The kernel then starts the timeout, and adds a receipt to the set of tickets.
//  5. It looks for the receipt. If there is no receipt, it begins again at step 1.
//
// Slices are absolute times, so a late offer does no harm. A confirmation that is delayed by more than the ticket's TTL
// is ignored. A shorter delay does no harm, because step 3 has subtracted that TTL from the timeout. So no pause of the
// process can keep the gate open after the deadline.
const (
	setSlices  = "slices"  // the slices of the wall clock in which packets may pass
	setAlive   = "alive"   // one element, whose timeout ends before the deadline
	setTickets = "tickets" // tickets, which are even numbers, and receipts; the receipt for ticket n is n+1

	// An nftables rule cannot read a timeout from a packet. So the gate has a list of rules with fixed, rising
	// timeouts. The list is called the ladder, and each rule is a rung. A renewal picks a timeout by sending a rung's
	// number.
	rungs = 32

	slicesPerOffer = 26 // older kernels read only the first 256 bytes of a frame

	// Byte offsets of the fields in a frame. The fields come after the protocol headers.
	rungOffset    = 28 // the number of the chosen rung; 0 in an offer
	ticketOffset  = 32
	receiptOffset = 36
	slicesOffset  = 40
	frameSize     = slicesOffset + 8*slicesPerOffer

	loopbackIndex = 1
	ipProtocol    = 253 // reserved for experiments; only a raw socket can send it

	// kernelTick is the coarsest unit in which a kernel counts timeouts (HZ=100).
	kernelTick = 10 * time.Millisecond

	// On a busy machine a renewal of the gate may be too slow for the kernel to accept, so it is retried. The retries
	// stop only when both limits are reached: minRenewAttempts tries have failed, and the gate has been closed for
	// renewTimeout.
	minRenewAttempts = 5
	renewTimeout     = 2 * time.Second
)

// carriers has, for each nftables family, the EtherType of its frames and the netfilter hook at which they arrive.
var carriers = map[byte]struct {
	protocol uint16
	hook     int32
}{
	unix.NFPROTO_NETDEV: {unix.ETH_P_802_EX1, unix.NF_NETDEV_INGRESS},
	unix.NFPROTO_INET:   {unix.ETH_P_IP, unix.NF_INET_PRE_ROUTING},
	unix.NFPROTO_ARP:    {unix.ETH_P_ARP, hookARPIn},
}

var (
	errDeadline = errors.New("the deadline has passed")
	errNoFrames = errors.New("the frames that renew the gate do not arrive in time: " +
		"a filter on the device lo drops them, or this process gets too little CPU time")
)

// A span is the longest time for which one renewal opens the gate. The gate's other durations are derived from it.
type span time.Duration

// sliceLen returns the length of a slice in nanoseconds. It is a power of two, because a rule cannot divide: it finds
// the current slice by clearing the low bits of the clock.
func (s span) sliceLen() int64 { return 1 << bits.Len64(uint64(s/slicesPerOffer)) }

// slicesBetween returns the start times of the slices to permit, in Unix nanoseconds. The first slice contains now, and
// the last ends at least kernelTick before the deadline.
//
// That margin is needed because the deadline's wall-clock time differs slightly each time it is computed. Without the
// margin, a slice that one renewal permits could end just after the deadline that the next renewal computes. The next
// renewal would then wrongly conclude that the wall clock was set back.
func (s span) slicesBetween(now, deadline time.Time) (all []int64) {
	limit := deadline.Add(-kernelTick).UnixNano()
	for at := now.UnixNano() &^ (s.sliceLen() - 1); at+s.sliceLen() <= limit && len(all) < slicesPerOffer; at += s.sliceLen() {
		all = append(all, at)
	}
	return all
}

// ticketTTL returns how long the kernel keeps a ticket. The renewal must be confirmed within that time.
func (s span) ticketTTL() time.Duration { return max(2*kernelTick, time.Duration(s)/50) }

// timeout returns the timeout of a rung. Even with the shortest lease TTL, the first rung's exceeds kernelTick. The
// kernel could round a shorter timeout to zero, which never expires.
func (s span) timeout(rung int) time.Duration { return time.Duration(s) * time.Duration(rung) / rungs }

// rungFor returns the highest rung whose timeout expires within left, or 0 if there is none. It allows for a
// confirmation that is delayed by up to ticketTTL.
func (s span) rungFor(left time.Duration) int {
	usable := left - s.ticketTTL() - kernelTick
	return int(max(usable, 0) * rungs / time.Duration(s))
}

// remaining returns the current time, and how long the gate may stay open from then on.
func (s span) remaining(deadline func() time.Time) (time.Time, time.Duration) {
	// Call time.Now before deadline(), in case the machine is suspended between the two calls. Go's monotonic clock
	// stops during a suspend, and deadline() makes up for that by returning an earlier time afterwards. So in this
	// order the gate can only close too early, which is safe. In the other order the result would ignore the suspend,
	// and the gate could stay open too long.
	now := time.Now()
	return now, min(max(deadline().Sub(now), 0), time.Duration(s))
}

// renew lets packets pass until shortly before the deadline. It commits to nftables only if the tables are missing
// or changed, or if the wall clock was set back.
func (g *gate) renew(deadline func() time.Time) error {
	giveUp := time.Now().Add(time.Duration(g.span) + renewTimeout)
	pending := slices.Clone(families)
	for try := 0; try < minRenewAttempts || time.Now().Before(giveUp); try++ {
		now, left := g.span.remaining(deadline)
		if left == 0 {
			return errDeadline
		}
		until := now.Add(left)
		clockSetBack := until.UnixNano() < g.offeredUntil // slices that were offered earlier now end after the deadline
		if clockSetBack || !g.isIntact() {
			if err := g.install(clockSetBack); err != nil {
				return err
			}
			pending = slices.Clone(families)
		}
		valid := g.span.slicesBetween(now, until)
		if len(valid) == 0 {
			return nil
		}
		g.offeredUntil = max(g.offeredUntil, valid[len(valid)-1]+g.span.sliceLen())
		pending = slices.DeleteFunc(pending, func(family byte) bool { return g.renewFamily(family, valid, deadline) })
		if len(pending) == 0 {
			return nil
		}
	}
	return errNoFrames
}

// renewFamily takes the five steps at the top of this file for one table. It returns false if they must be repeated.
func (g *gate) renewFamily(family byte, valid []int64, deadline func() time.Time) bool {
	g.ticket += 2
	g.send(family, buildFrame(family, 0, g.ticket, valid))
	if !g.awaitTicket(family, g.ticket) {
		return false
	}
	_, left := g.span.remaining(deadline)
	rung := g.span.rungFor(left)
	if rung == 0 { // too little time is left for any rung, so the previous timeout stays
		return true
	}
	g.send(family, buildFrame(family, rung, g.ticket, valid))
	return g.awaitTicket(family, g.ticket+1)
}

// awaitTicket reports whether a ticket or receipt has appeared in setTickets. It waits up to ticketTTL, because a busy
// kernel may process a frame after the send has returned.
func (g *gate) awaitTicket(family byte, ticket uint32) bool {
	get := g.request(family, unix.NFT_MSG_GETSETELEM, stringAttr(unix.NFTA_SET_ELEM_LIST_SET, setTickets),
		nested(unix.NFTA_SET_ELEM_LIST_ELEMENTS, nested(unix.NFTA_LIST_ELEM, dataAttr(unix.NFTA_SET_ELEM_KEY, hostOrder(ticket)))))
	for start := time.Now(); ; time.Sleep(time.Millisecond) {
		expired := time.Since(start) >= g.span.ticketTTL()
		if found := requestSucceeds(g.lookups, get); found || expired {
			return found
		}
	}
}

// buildFrame builds an offer of the slices in valid if rung is 0, and otherwise a confirmation. For the families arp
// and inet it adds a minimal header, so that the kernel does not discard the frame before it reaches the gate.
func buildFrame(family byte, rung int, ticket uint32, valid []int64) []byte {
	b := make([]byte, frameSize)
	switch family {
	case unix.NFPROTO_ARP:
		copy(b, []byte{0, unix.ARPHRD_ETHER, 8, 0, 6, 4})
	case unix.NFPROTO_INET:
		copy(b, []byte{0x45, 0, 0, frameSize, 0, 0, 0, 0, 1, ipProtocol, 0, 0, 127, 0, 0, 1, 127, 0, 0, 1})
		binary.BigEndian.PutUint16(b[10:], checksum(b))
	}
	b[rungOffset] = byte(rung)
	binary.NativeEndian.PutUint32(b[ticketOffset:], ticket)
	binary.NativeEndian.PutUint32(b[receiptOffset:], ticket+1)
	for i := range slicesPerOffer { // repeat the last slice if there are too few to fill the frame
		binary.NativeEndian.PutUint64(b[slicesOffset+8*i:], uint64(valid[min(i, len(valid)-1)]))
	}
	return b
}

// encodeNanos encodes nanoseconds in the format in which a rule gets the wall clock.
func encodeNanos(n int64) []byte { return binary.NativeEndian.AppendUint64(nil, uint64(n)) }

// openCondition returns the expressions that let a packet pass: the wall clock is in a slice of setSlices, and the
// element of setAlive has not timed out.
//
// The condition also guards against a firewall that was saved and loaded again. When the program nft saves a firewall,
// it rounds every time value to seconds, including the bit mask that finds the current slice. With the rounded mask, a
// moment after the deadline could match a permitted slice. So the condition begins with the test "1 ns != 0", which is
// normally true. The same rounding turns that test into "0 != 0", which is false. A reloaded gate therefore blocks all
// packets, until the next renewal rebuilds its rules.
func (s span) openCondition() []byte {
	exact := slices.Concat(meta(metaTime), bitwise(encodeNanos(0), encodeNanos(1)), compare(unix.NFT_CMP_NEQ, encodeNanos(0)))
	inSlice := slices.Concat(meta(metaTime), bitwise(encodeNanos(-s.sliceLen()), encodeNanos(0)), inSet(setSlices))
	alive := slices.Concat(zero(), inSet(setAlive))
	return slices.Concat(exact, inSlice, alive)
}

// addRenewals adds the three sets, and the chains that fill them from frames.
func (t *table) addRenewals() {
	const ladder, renew, frames = "ladder", "renew", "frames"
	s := t.gate.span
	rungIs := func(rung int) []byte { return append(load(rungOffset, 1), equals([]byte{byte(rung)})...) }
	t.addSet(setSlices, dateKeys())
	t.addSet(setAlive, markKeys())
	t.addSet(setTickets, markKeys())

	// Each rule (rung) of this chain writes the element of setAlive twice. The first write creates the element with the
	// longest possible timeout, s. The second write shortens its remaining time to s.timeout(rung). Without the first
	// write, a later renewal could raise the remaining time above the timeout with which the element was created. A
	// firewall that is saved in that state cannot be loaded again.
	t.addChain(ladder)
	for rung := 1; rung < rungs; rung++ {
		t.addRule(ladder, nil, rungIs(rung),
			zero(), store(unix.NFT_DYNSET_OP_ADD, setAlive, time.Duration(s)),
			zero(), store(unix.NFT_DYNSET_OP_UPDATE, setAlive, s.timeout(rung)),
			load(receiptOffset, 4), store(unix.NFT_DYNSET_OP_ADD, setTickets, time.Second))
	}

	t.addChain(renew)
	var copies [][]byte
	// Each element of setSlices gets a timeout. The timeout only keeps the set small, and is not needed for safety.
	for i := range int32(slicesPerOffer) {
		copies = append(copies, append(load(slicesOffset+8*i, 8), store(unix.NFT_DYNSET_OP_UPDATE, setSlices, 2*time.Duration(s))...))
	}
	for half := range slices.Chunk(copies, slicesPerOffer/2) { // the kernel cannot list a rule over one memory page
		t.addRule(renew, nil, rungIs(0), slices.Concat(half...))
	}
	t.addRule(renew, nil, rungIs(0), load(ticketOffset, 4), store(unix.NFT_DYNSET_OP_ADD, setTickets, s.ticketTTL()), verdict(drop, ""))
	// The next rule accepts a frame only if its ticket (serial number) is still in setTickets. The rule copies the
	// ticket into the packet mark, and looks up the mark. A direct lookup is avoided because the program nft would save
	// such a rule in a form that nft cannot load again.
	ticketLives := slices.Concat(load(ticketOffset, 4), setMark(), meta(unix.NFT_META_MARK), inSet(setTickets))
	t.addRule(renew, nil, ticketLives, verdict(unix.NFT_JUMP, ladder))
	t.addRule(renew, nil, verdict(drop, ""))

	carrier := carriers[t.family]
	ours := slices.Concat(
		metaIs(unix.NFT_META_MARK, hostOrder(t.gate.mark)),
		metaIs(unix.NFT_META_IIF, hostOrder(loopbackIndex)),
		metaIs(unix.NFT_META_PROTOCOL, bigEndian(carrier.protocol)))
	if t.family == unix.NFPROTO_INET { // a firewall could give our mark to an ordinary packet, so check the protocol too
		ours = append(ours, metaIs(unix.NFT_META_L4PROTO, []byte{ipProtocol})...)
	}
	t.addHook(frames, carrier.hook, priorityFirst, loopback)
	t.addRule(frames, nil, ours, verdict(unix.NFT_GOTO, renew))
}
