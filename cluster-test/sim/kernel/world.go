//go:build linux && amd64

package kernel

import (
	"container/heap"
	"hash/crc32"
	"math/rand/v2"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// A World has machines and the network between them.
type World struct {
	// Share is a directory that all machines see as the mount of a file server. No fault befalls it.
	Share string

	rand     *rand.Rand
	began    time.Time
	machines []*Machine
	procs    []*Process // by pid, from firstPID on
	faults   []*linkFault
	fds      []*desc // of sockets, from firstFD on; never used again
	events   events
	seq      uint64
	timer    *time.Timer // for the first event
	trace    uint64
	log      strings.Builder
}

// Epoch is the right time at the beginning of the world. Change it only before Run.
var Epoch = time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)

// Run calls main in a new world. A real process has one world, and main must end that process: the
// goroutines of dead machines never return.
func Run(seed uint64, main func(*World)) {
	w := &World{rand: rand.New(rand.NewPCG(seed, 1))}
	run(seed, Epoch.UnixNano(), w, func() {
		w.began, w.timer = time.Now(), time.NewTimer(time.Hour)
		go w.deliver()
		main(w)
	})
}

// Pulse has one byte written to the descriptor after every 10,000 turns of goroutines. So another process
// can measure the work of a world, and gets the same figure on each machine. Call it before Run.
func Pulse(fd uintptr) { pulse(fd) }

// Now is the age of the world. Each call returns a later time.
func (w *World) Now() time.Duration { return time.Since(w.began) }

// Trace is a hash of every byte that was sent or written to a disk, with its time.
func (w *World) Trace() uint64 { return w.trace }

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// note adds b to the trace. b must not be on a stack.
func (w *World) note(b []byte) {
	const prime = 1099511628211
	w.trace = (w.trace ^ uint64(w.Now())) * prime
	w.trace = (w.trace ^ uint64(len(b))<<32 ^ uint64(crc32.Checksum(b, castagnoli))) * prime
}

type event struct {
	at  time.Duration
	seq uint64
	do  func()
}

type events []*event

func (e events) Len() int { return len(e) }
func (e events) Less(i, j int) bool {
	return e[i].at < e[j].at || (e[i].at == e[j].at && e[i].seq < e[j].seq)
}
func (e events) Swap(i, j int) { e[i], e[j] = e[j], e[i] }
func (e *events) Push(x any)   { *e = append(*e, x.(*event)) }
func (e *events) Pop() any {
	last := (*e)[len(*e)-1]
	(*e)[len(*e)-1], *e = nil, (*e)[:len(*e)-1]
	return last
}

// at calls do at that time, in no process. do must not block.
func (w *World) at(t time.Duration, do func()) {
	w.seq++
	heap.Push(&w.events, &event{t, w.seq, do})
	if w.events[0].seq == w.seq {
		w.timer.Reset(t - w.Now())
	}
}

func (w *World) deliver() {
	for range w.timer.C {
		for len(w.events) > 0 && w.events[0].at <= w.Now() {
			heap.Pop(&w.events).(*event).do()
		}
		if len(w.events) > 0 {
			w.timer.Reset(w.events[0].at - w.Now())
		}
	}
}

// outside moves this goroutine out of its process until the returned function is called. Its system
// calls are real meanwhile.
func outside() (back func()) {
	was := pid()
	setPID(0)
	return func() { setPID(was) }
}

// Halt calls last, and stops the world's time.
func (w *World) Halt(last func()) {
	last()
	for {
		unix.Pause() // a real system call, so this goroutine keeps its turn
	}
}
