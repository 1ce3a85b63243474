//go:build linux && amd64

package kernel

import "time"

// A desc is the descriptor of a socket, with its state in the poller. The arrays are by direction.
type desc struct {
	s        *sock
	closing  bool
	ready    [2]bool
	deadline [2]time.Duration
	wake     [2]chan struct{}
}

const readable, writable = 0, 1

func (p *Process) newDesc(s *sock) int {
	w, d := p.m.w, &desc{s: s, wake: [2]chan struct{}{make(chan struct{}, 1), make(chan struct{}, 1)}}
	fd := firstFD + len(w.fds)
	s.descs, w.fds, p.fds = append(s.descs, d), append(w.fds, d), append(p.fds, fd)
	return fd
}

func (w *World) desc(fd int) *desc { return w.fds[fd-firstFD] }

func (s *sock) tell(direction int) {
	for _, d := range s.descs {
		d.ready[direction] = true
		d.signal(direction)
	}
}

func (d *desc) signal(direction int) {
	select {
	case d.wake[direction] <- struct{}{}:
	default:
	}
}

// poller stands in for the runtime's network poller. Its modes and results are those of internal/poll.
type poller struct{ w *World }

func (p poller) check(d *desc, direction int) int {
	const closing, timeout = 1, 2
	switch {
	case d.closing:
		return closing
	case d.deadline[direction] != 0 && d.deadline[direction] <= p.w.Now():
		return timeout
	}
	return 0
}

func direction(mode int) int {
	if mode == 'r' {
		return readable
	}
	return writable
}

func (p poller) Unblock(fd int) {
	d := p.w.desc(fd)
	d.closing = true
	d.signal(readable)
	d.signal(writable)
}

func (p poller) Reset(fd, mode int) int {
	d, i := p.w.desc(fd), direction(mode)
	d.ready[i] = false
	return p.check(d, i)
}

func (p poller) Wait(fd, mode int) int {
	for d, i := p.w.desc(fd), direction(mode); ; {
		if r := p.check(d, i); r != 0 || d.ready[i] {
			d.ready[i] = false
			return r
		}
		if d.deadline[i] == 0 {
			<-d.wake[i]
			continue
		}
		select {
		case <-d.wake[i]:
		case <-time.After(d.deadline[i] - p.w.Now()):
		}
	}
}

func (p poller) Deadline(fd int, in int64, mode int) {
	d := p.w.desc(fd)
	for i, m := range []int{'r', 'w'} {
		if mode == m || mode == 'r'+'w' {
			d.deadline[i] = 0
			if in != 0 {
				d.deadline[i] = max(1, p.w.Now()+time.Duration(min(in, 1<<60)))
			}
			d.signal(i)
		}
	}
}
