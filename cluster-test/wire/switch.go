// Package wire joins machines, each behind a TUN device, by a switch in this
// process, which can do to their packets what bad networks do. What it decides is
// pure (core), and the same for the same seed, times and packets.
package wire

import (
	"container/heap"
	"net/netip"
	"os"
	"sync"
	"time"
)

// A Switch carries packets between machines until it is closed.
type Switch struct {
	files  []*os.File // a TUN device each
	began  time.Time
	timer  *time.Timer // when the first of queue is due
	closed chan struct{}
	all    sync.WaitGroup

	mu    sync.Mutex
	core  *core
	queue queue
}

// New joins machines by their addresses and devices, which the switch owns from
// now on. A machine is known by its index.
func New(addrs []netip.Addr, devices []*os.File) *Switch {
	s := &Switch{files: devices, began: time.Now(), timer: time.NewTimer(time.Hour), closed: make(chan struct{}), core: newCore(addrs)}
	for i := range devices {
		s.all.Go(func() { s.read(i) })
	}
	s.all.Go(s.wait)
	return s
}

// Set makes the link from one machine to another what l says, for all that is
// sent from now on.
func (s *Switch) Set(from, to int, l Link) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.core.line(from, to).Link = l
}

// Close takes the machines off. What is on its way is lost.
func (s *Switch) Close() {
	close(s.closed)
	for _, f := range s.files {
		f.Close()
	}
	s.all.Wait()
}

// read carries what one machine sends, until its device is gone.
func (s *Switch) read(from int) {
	b := make([]byte, 1<<16)
	for {
		n, err := s.files[from].Read(b)
		if err != nil {
			return
		}
		s.carry(from, b[:n])
	}
}

func (s *Switch) carry(from int, packet []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Since(s.began)
	switch d, arrives := s.core.pass(now, from, packet); {
	case !arrives:
	case d.at <= now && len(s.queue.all) == 0:
		s.write(d) // what nothing befalls is not even copied
	default:
		d.packet = append([]byte(nil), d.packet...)
		heap.Push(&s.queue, d)
	}
	s.deliver(now)
}

// deliver writes all that is due, and sets the timer for the rest.
func (s *Switch) deliver(now time.Duration) {
	for len(s.queue.all) > 0 {
		if wait := s.queue.all[0].at - now; wait > 0 {
			s.timer.Reset(wait)
			return
		}
		s.write(heap.Pop(&s.queue).(queued).delivery)
	}
}

// write loses a packet for which there is no room, or no device any more, as a
// network does.
func (s *Switch) write(d delivery) { _, _ = s.files[d.to].Write(d.packet) }

func (s *Switch) wait() {
	for {
		select {
		case <-s.timer.C:
			s.mu.Lock()
			s.deliver(time.Since(s.began))
			s.mu.Unlock()
		case <-s.closed:
			return
		}
	}
}

// A queue is a heap of deliveries by their time, and for one time in the order
// in which they came.
type queue struct {
	all  []queued
	next int
}

type queued struct {
	delivery
	n int
}

func (q *queue) Len() int      { return len(q.all) }
func (q *queue) Swap(i, j int) { q.all[i], q.all[j] = q.all[j], q.all[i] }
func (q *queue) Less(i, j int) bool {
	a, b := q.all[i], q.all[j]
	return a.at < b.at || (a.at == b.at && a.n < b.n)
}

func (q *queue) Push(d any) {
	q.next++
	q.all = append(q.all, queued{d.(delivery), q.next})
}

func (q *queue) Pop() any {
	last := q.all[len(q.all)-1]
	q.all = q.all[:len(q.all)-1]
	return last
}
