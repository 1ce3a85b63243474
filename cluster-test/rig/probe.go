package rig

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

const probeTime = 3 * time.Second // the longest

// A flow records the fate of numbered datagrams from one node to another.
type flow struct {
	sent    int
	came    int           // each counted once
	twice   int           // came again
	late    int           // came after one that was sent later
	missing int           // did not come, though one that was sent later did
	took    time.Duration // the quickest
}

func (f flow) String() string {
	return fmt.Sprintf("of %d datagrams %d came, %d twice, %d late, %d not, the quickest took %v", f.sent, f.came, f.twice, f.late, f.missing, f.took)
}

// probe sends datagrams from one node's network to another's, one a millisecond,
// until the result is conclusive. It needs no process there.
func (w *network) probe(from, to int, enough func(flow) bool) error {
	in, err := w.socket(to)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := w.socket(from)
	if err != nil {
		return err
	}
	defer out.Close()
	const most = int(probeTime / time.Millisecond)
	var f flow
	var sent [most]time.Time
	var came [most]bool
	last := -1
	b := make([]byte, 1000)
	for ; f.sent < most; f.sent++ {
		if enough(f) {
			return nil
		}
		binary.BigEndian.PutUint64(b, uint64(f.sent))
		sent[f.sent] = time.Now()
		if _, err := out.WriteTo(b, in.LocalAddr()); err != nil {
			return err
		}
		in.SetReadDeadline(time.Now().Add(time.Millisecond))
		for {
			if _, _, err := in.ReadFrom(b); errors.Is(err, os.ErrDeadlineExceeded) {
				break
			} else if err != nil {
				return err
			}
			n := int(binary.BigEndian.Uint64(b))
			if took := time.Since(sent[n]); f.took == 0 || took < f.took {
				f.took = took
			}
			switch {
			case came[n]:
				f.twice++
				continue
			case n < last:
				f.late++
				f.missing--
			default:
				f.missing += n - last - 1
				last = n
			}
			came[n] = true
			f.came++
		}
	}
	return fmt.Errorf("from %s to %s: %v", w.addrs[from], w.addrs[to], f)
}

// answers tries whether anything comes back from a port of another node: a
// connection or its refusal.
func (w *network) answers(from, to int, port uint16) (bool, error) {
	c, err := w.dial(from, netip.AddrPortFrom(w.addrs[to], port).String(), time.Second)
	if err == nil {
		c.Close()
	}
	if err == nil || errors.Is(err, unix.ECONNREFUSED) {
		return true, nil
	}
	if t := net.Error(nil); errors.As(err, &t) && t.Timeout() {
		return false, nil
	}
	return false, err
}

// talk has a connection from one node's network to another's, and calls then when
// it works. It returns how the connection ended, or that it did not.
func (w *network) talk(from, to int, then func()) error {
	var l net.Listener
	var err error
	if nerr := w.in(to, func() { l, err = net.Listen("tcp4", net.JoinHostPort(w.addrs[to].String(), "0")) }); nerr != nil || err != nil {
		return errors.Join(nerr, err)
	}
	defer l.Close()
	a, err := w.dial(from, l.Addr().String(), probeTime)
	if err != nil {
		return err
	}
	defer a.Close()
	b, err := l.Accept()
	if err != nil {
		return err
	}
	defer b.Close()
	then()
	end := time.Now().Add(probeTime)
	a.SetDeadline(end)
	b.SetDeadline(end)
	for one := make([]byte, 1); ; {
		for _, do := range []func([]byte) (int, error){a.Write, b.Read, b.Write, a.Read} {
			if _, err := do(one); err != nil {
				return err
			}
		}
	}
}

func (w *network) dial(from int, to string, patience time.Duration) (c net.Conn, err error) {
	d := net.Dialer{Timeout: patience}
	if nerr := w.in(from, func() { c, err = d.Dial("tcp4", to) }); nerr != nil {
		return nil, nerr
	}
	return c, err
}

func (w *network) socket(i int) (c net.PacketConn, err error) {
	if nerr := w.in(i, func() { c, err = net.ListenPacket("udp4", net.JoinHostPort(w.addrs[i].String(), "0")) }); nerr != nil {
		return nil, nerr
	}
	return c, err
}
