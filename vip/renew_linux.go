package vip

import (
	"encoding/binary"
	"errors"
	"math/bits"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// The gate (gate_linux.go) is a group of nftables rules that blocks the virtual IP addresses at the deadline of a
// lease. The holder is the process that owns the lease. The gate lets packets pass only while two nftables sets both
// allow it. One set has the permitted slices, which are short intervals of the wall clock. The other set has one
// element with a timeout. A renewal adds slices and restarts the timeout, but never beyond the lease's deadline.
//
// A renewal does not use an nftables transaction, because each commit forces all programs that are listing the firewall
// rules to restart their listing. Instead, the holder sends special packets, called frames, over the loopback device.
// Rules of the gate copy values from each frame into the sets, and then drop the frame.
//
// A timeout counts from the arrival of its frame. If the holder is paused just before it sends the frame, the timeout
// could end after the deadline. So the kernel must ignore a late frame, and tickets ensure that. A ticket is a serial
// number, which the kernel keeps in a third set for a short, fixed time: the ticket's life.
//
// The gate has a table in each of three nftables families. For each table, the holder takes these steps:
//
//  1. It sends a first frame, the offer, with a new ticket and the slices that end before the deadline.
//  2. It waits until the ticket is in the kernel's set. That proves that the ticket's life has begun.
//  3. It computes the time until the deadline, and subtracts the ticket's life. It chooses a timeout that is no
//     longer than the result.
//  4. It sends that timeout in a second frame, the confirmation. The kernel accepts the confirmation only while the
//     ticket is still in the set. The kernel then starts the timeout, and adds a receipt to the set of tickets.
//  5. It looks for the receipt. If there is no receipt, it begins again at step 1.
//
// Slices are absolute times, so a late offer does no harm. A confirmation that is delayed by more than the ticket's
// life is ignored. A shorter delay does no harm, because step 3 has subtracted the ticket's life from the timeout. So
// no pause of the process can keep the gate open after the deadline.
const (
	setSlices  = "slices"  // the slices of the wall clock in which packets may pass
	setAlive   = "alive"   // one element, whose timeout ends before the deadline
	setTickets = "tickets" // tickets, which are even numbers, and receipts; the receipt for ticket n is n+1

	// An nftables rule cannot read a timeout from a frame. So the gate has a list of rules with fixed, rising timeouts,
	// called the ladder. Each of these rules is a rung. A confirmation chooses its timeout by the number of a rung.
	rungs = 32

	slicesPerOffer = 26 // older kernels read only the first 256 bytes of a frame

	// Byte offsets of the fields in a frame. The fields come after the protocol headers.
	atRung    = 28 // the number of the chosen rung; 0 in an offer
	atTicket  = 32
	atReceipt = 36
	atSlices  = 40
	frameSize = atSlices + 8*slicesPerOffer

	loopbackIndex = 1
	ipProtocol    = 253 // reserved for experiments; only a raw socket can send it

	// kernelTick is the coarsest unit in which a kernel counts timeouts (HZ=100).
	kernelTick = 10 * time.Millisecond

	// On a busy machine a ticket may expire before its confirmation is sent, so a renewal retries. It gives up only
	// when both limits are reached: it has tried renewTries times, and the gate has been closed for renewPatience.
	renewTries    = 5
	renewPatience = 2 * time.Second
)

// carriers says, for each nftables family, which EtherType a frame needs to reach that family's table, and at which
// netfilter hook the frame arrives.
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
	errNoFrames = errors.New("the frames that renew the gate do not arrive in time: a filter on the device lo drops them, or this process gets too little processor time")
)

// A span is the longest time for which one renewal opens the gate. The length of a slice, the life of a ticket and the
// timeouts of the rungs are all computed from the span.
type span time.Duration

// slice returns the length of a slice, the unit of wall-clock time for which packets are permitted, in nanoseconds. It
// is a power of two, because a rule cannot divide: it finds the present slice by clearing the low bits of the clock.
func (s span) slice() int64 { return 1 << bits.Len64(uint64(s/slicesPerOffer)) }

// slicesBetween returns the start times of the slices to permit, in Unix nanoseconds. The first slice contains the time
// now. The last slice ends at least kernelTick before the deadline.
//
// That margin is needed because the deadline's wall-clock time differs slightly each time it is computed. Without the
// margin, a slice that one renewal permits could end just after the deadline that the next renewal computes. The next
// renewal would then wrongly conclude that the wall clock was set back.
func (s span) slicesBetween(now, deadline time.Time) (all []int64) {
	limit := deadline.Add(-kernelTick).UnixNano()
	for at := now.UnixNano() &^ (s.slice() - 1); at+s.slice() <= limit && len(all) < slicesPerOffer; at += s.slice() {
		all = append(all, at)
	}
	return all
}

// ticketLife returns how long the kernel keeps a ticket, the serial number of a renewal. The renewal must be confirmed
// within that time.
func (s span) ticketLife() time.Duration { return max(2*kernelTick, time.Duration(s)/50) }

// timeout returns the timeout of a rung. The rungs are nftables rules with rising timeouts, and each renewal triggers
// one of them. Even with the shortest TTL that a lease may have, the first rung's timeout is longer than kernelTick.
// That matters: the kernel could round a shorter timeout to zero, and a timeout of zero never expires.
func (s span) timeout(rung int) time.Duration { return time.Duration(s) * time.Duration(rung) / rungs }

// rungFor returns the number of the rung with the longest safe timeout, or 0 if no rung is safe. The parameter "left"
// is the time until the deadline. A timeout starts when its confirmation arrives, which may be up to ticketLife from
// now. A timeout is safe if it ends by the deadline even after that delay.
func (s span) rungFor(left time.Duration) int {
	usable := left - s.ticketLife() - kernelTick
	return int(max(usable, 0) * rungs / time.Duration(s))
}

// left returns the present time, and how long the gate may stay open from that time on.
func (s span) left(deadline func() time.Time) (time.Time, time.Duration) {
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
	giveUp := time.Now().Add(time.Duration(g.span) + renewPatience)
	pending := slices.Clone(families)
	for try := 0; try < renewTries || time.Now().Before(giveUp); try++ {
		now, left := g.span.left(deadline)
		if left == 0 {
			return errDeadline
		}
		until := now.Add(left)
		clockSetBack := until.UnixNano() < g.offered // slices that were offered earlier now end after the deadline
		if clockSetBack || !g.intact() {
			if err := g.mend(clockSetBack); err != nil {
				return err
			}
			pending = slices.Clone(families)
		}
		valid := g.span.slicesBetween(now, until)
		if len(valid) == 0 {
			return nil
		}
		g.offered = max(g.offered, valid[len(valid)-1]+g.span.slice())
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
	g.send(family, frame(family, 0, g.ticket, valid))
	if !g.arrived(family, g.ticket) {
		return false
	}
	_, left := g.span.left(deadline)
	rung := g.span.rungFor(left)
	if rung == 0 { // too little time is left for any rung, so the previous timeout stays
		return true
	}
	g.send(family, frame(family, rung, g.ticket, valid))
	return g.arrived(family, g.ticket+1)
}

// arrived reports whether the kernel's set of tickets contains the given ticket or receipt. If so, the kernel has
// processed the offer or the confirmation, respectively. arrived waits for up to ticketLife, because a busy kernel may
// process a frame after the send has returned.
func (g *gate) arrived(family byte, ticket uint32) bool {
	get := g.request(family, unix.NFT_MSG_GETSETELEM, text(unix.NFTA_SET_ELEM_LIST_SET, setTickets),
		nested(unix.NFTA_SET_ELEM_LIST_ELEMENTS, nested(unix.NFTA_LIST_ELEM, value(unix.NFTA_SET_ELEM_KEY, hostOrder(ticket)))))
	for began := time.Now(); ; time.Sleep(time.Millisecond) {
		lastLook := time.Since(began) >= g.span.ticketLife()
		if found := succeeds(g.lookups, get); found || lastLook {
			return found
		}
	}
}

// frame returns one of the two packets of a renewal. If rung is 0, the packet is the offer, which permits the slices
// whose start times are listed in "valid". Otherwise the packet is the confirmation, which starts the timeout of that
// rung. The packet has a minimal ARP or IP header, so that the kernel does not discard it before it reaches the gate.
func frame(family byte, rung int, ticket uint32, valid []int64) []byte {
	b := make([]byte, frameSize)
	switch family {
	case unix.NFPROTO_ARP:
		copy(b, []byte{0, unix.ARPHRD_ETHER, 8, 0, 6, 4})
	case unix.NFPROTO_INET:
		copy(b, []byte{0x45, 0, 0, frameSize, 0, 0, 0, 0, 1, ipProtocol, 0, 0, 127, 0, 0, 1, 127, 0, 0, 1})
		binary.BigEndian.PutUint16(b[10:], checksum(b))
	}
	b[atRung] = byte(rung)
	binary.NativeEndian.PutUint32(b[atTicket:], ticket)
	binary.NativeEndian.PutUint32(b[atReceipt:], ticket+1)
	for i := range slicesPerOffer { // repeat the last slice if there are too few to fill the frame
		binary.NativeEndian.PutUint64(b[atSlices+8*i:], uint64(valid[min(i, len(valid)-1)]))
	}
	return b
}

// ns encodes nanoseconds in the format in which a rule gets the wall clock.
func ns(n int64) []byte { return binary.NativeEndian.AppendUint64(nil, uint64(n)) }

// isOpen returns the nftables expressions for the condition under which a packet passes: the wall clock is in a
// permitted slice, and the element with the timeout still exists.
//
// The condition also guards against a firewall that was saved and loaded again. When the program nft saves a firewall,
// it rounds every time value to seconds, including the bit mask that finds the present slice. With the rounded mask, a
// moment after the deadline could match a permitted slice. So the condition begins with the test "1 ns != 0", which is
// normally true. The same rounding turns that test into "0 != 0", which is false. A reloaded gate therefore blocks all
// packets, until the next renewal rebuilds its rules.
func (s span) isOpen() []byte {
	exact := slices.Concat(meta(metaTime), bitwise(ns(0), ns(1)), compare(unix.NFT_CMP_NEQ, ns(0)))
	inSlice := slices.Concat(meta(metaTime), bitwise(ns(-s.slice()), ns(0)), isIn(setSlices))
	alive := slices.Concat(zero(), isIn(setAlive))
	return slices.Concat(exact, inSlice, alive)
}

// addRenewals adds the three sets, and the chains whose rules fill the sets with values from frames.
func (t *table) addRenewals() {
	const ladder, renew, frames = "ladder", "renew", "frames"
	s := t.gate.span
	rungIs := func(rung int) []byte { return append(load(atRung, 1), equals([]byte{byte(rung)})...) }
	t.addSet(setSlices, dateKeys())
	t.addSet(setAlive, markKeys())
	t.addSet(setTickets, markKeys())

	// Each rung takes two steps. It creates the element of setAlive, with the whole span as the timeout. Then it sets
	// the element's remaining time to the rung's own, shorter timeout. The first step is needed because a saved
	// firewall cannot be loaded if an element's remaining time exceeds the timeout with which the element was created.
	t.addChain(ladder)
	for rung := 1; rung < rungs; rung++ {
		t.addRule(ladder, nil, rungIs(rung),
			zero(), store(unix.NFT_DYNSET_OP_ADD, setAlive, time.Duration(s)),
			zero(), store(unix.NFT_DYNSET_OP_UPDATE, setAlive, s.timeout(rung)),
			load(atReceipt, 4), store(unix.NFT_DYNSET_OP_ADD, setTickets, time.Second))
	}

	t.addChain(renew)
	var copies [][]byte
	// Each slice is stored with a timeout. That timeout keeps the set small, and is not needed for safety.
	for i := range int32(slicesPerOffer) {
		copies = append(copies, append(load(atSlices+8*i, 8), store(unix.NFT_DYNSET_OP_UPDATE, setSlices, 2*time.Duration(s))...))
	}
	for half := range slices.Chunk(copies, slicesPerOffer/2) { // the kernel cannot list a rule larger than a page
		t.addRule(renew, nil, rungIs(0), slices.Concat(half...))
	}
	t.addRule(renew, nil, rungIs(0), load(atTicket, 4), store(unix.NFT_DYNSET_OP_ADD, setTickets, s.ticketLife()), verdict(drop, ""))
	// The next rule checks that a confirmation's ticket is still in the set. It copies the ticket into the packet's
	// mark, and looks the mark up. If it looked the ticket up directly, the program nft would save the rule in a form
	// that nft cannot load again.
	ticketLives := slices.Concat(load(atTicket, 4), setMark(), meta(unix.NFT_META_MARK), isIn(setTickets))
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
	t.addHook(frames, carrier.hook, first, loopback)
	t.addRule(frames, nil, ours, verdict(unix.NFT_GOTO, renew))
}
