package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/node"
)

const (
	turn      = 700 * time.Millisecond // how long one side has a load
	warmTurns = 8                      // of each load, which do not count
	turns     = 5
	depth     = 100 // of a pipeline
)

// A load is what each of some clients does again and again. It returns how many operations that were.
type load struct {
	name    string
	clients int
	target  float64
	do      func(c *client, address, dir string) (int, error)
}

func repeated(n int, a func(dir string) ask) func(*client, string, string) (int, error) {
	return func(c *client, _, dir string) (int, error) {
		_, err := c.pipeline(bytes.Repeat(a(dir).packet(1), n), n)
		return n, err
	}
}

var value = make([]byte, 100)

func read(dir string) ask  { return request(opGet, dir, false) }
func write(dir string) ask { return request(opSet, dir, value, -1) }

var loads = []load{
	{"reads, 3 clients", 3, 1.5, repeated(1, read)},
	{"reads, pipelined", 3, 1.5, repeated(depth, read)},
	{"writes, pipelined", 3, 2, repeated(depth, write)},
	{"writes, 30 clients", 30, 0, repeated(1, write)},
	{"writes, one at a time", 1, 0.3, repeated(1, write)},
	{"locks that change hands among 3", 3, 1, lock},
	{"sessions opened and closed, 3 at a time", 3, 0.5, func(_ *client, address, _ string) (int, error) {
		return 1, visit(address, func(*client) error { return nil })
	}},
}

// lock takes and releases a lock by ZooKeeper's recipe.
func lock(c *client, _, dir string) (int, error) {
	created, err := c.call(request(opCreate, dir+"/", "", open, ephemeralSequential))
	if err != nil {
		return 0, err
	}
	for mine := created.text(); ; {
		listed, err := c.call(request(opList, dir, false))
		if err != nil {
			return 0, err
		}
		line := slices.Sorted(slices.Values(listed.texts()))
		place := slices.Index(line, mine[len(dir)+1:])
		if place == 0 {
			_, err := c.call(request(opDelete, mine, -1))
			return 1, err
		}
		if _, err = c.call(request(opGet, dir+"/"+line[place-1], true)); err == nil {
			_, err = c.next() // the event
		}
		if err != nil && err != refusal(noNode) {
			return 0, err
		}
	}
}

func (r run) figures(ctx context.Context, only []string) error {
	zk, err := r.startZooKeeper(ctx, 3)
	if err != nil {
		return err
	}
	nodes, daemons, err := r.startNodes(ctx, "256MiB")
	if err != nil {
		return err
	}
	sides := [2]*ensemble{theirs: zk, ours: nodes}
	var rows []figure.Row
	measure := func(name, unit string, target float64, warm, n int, f func(e *ensemble, turn int) (float64, error)) {
		if err != nil || (len(only) > 0 && !slices.ContainsFunc(only, func(word string) bool { return strings.Contains(name, word) })) {
			return
		}
		say("%s", name)
		var values [2][]float64
		var ratios []float64
		for i := range warm + n {
			if i == warm {
				zk.costs, nodes.costs = nil, nil
			}
			a, errA := f(sides[theirs], i)
			b, errB := f(sides[ours], i)
			if err = errors.Join(errA, errB, ctx.Err()); err != nil {
				return
			}
			if i >= warm {
				values[theirs], values[ours], ratios = append(values[theirs], a), append(values[ours], b), append(ratios, b/a)
			}
		}
		name, a, b := "ZooKeeper port: "+name, figure.Median(values[theirs]), figure.Median(values[ours])
		switch {
		case target == 0:
			rows = append(rows, figure.Print(name, b, unit).Beside(a))
		case unit == "/s":
			say("  processor time of all servers for one: %.1f µs, and ZooKeeper's %.1f µs", figure.Median(nodes.costs), figure.Median(zk.costs))
			rows = append(rows, figure.Ahead(name, b, a, figure.Median(ratios), unit, target, "ZooKeeper"))
		default:
			rows = append(rows, figure.Within(name, b, a, figure.Median(ratios), unit, target, "ZooKeeper"))
		}
	}
	measure("memory of a server with 60,000 znodes", "MiB", 0.75, 0, 1, func(e *ensemble, _ int) (float64, error) { return e.fill(60_000, 100) })
	say("warming up")
	for i := range warmTurns * len(loads) { // all loads first, since a JVM compiles for more than a minute
		for _, e := range sides {
			if err == nil {
				_, err = e.rate(loads[i%len(loads)], i)
			}
		}
	}
	for _, l := range loads {
		n := turns
		if l.clients == 1 {
			n = 6 // twice at each server
		}
		measure(l.name, "/s", l.target, 1, n, func(e *ensemble, turn int) (float64, error) { return e.rate(l, turn) })
	}
	measure("etcd's own puts, one at a time, beside ZooKeeper's writes", "puts/s", 0, 1, 6, func(e *ensemble, turn int) (float64, error) {
		if e == zk {
			return e.rate(load{clients: 1, do: repeated(1, write)}, turn)
		}
		return puts(ctx, daemons[turn%len(daemons)])
	})
	measure("processor time that 900 idle sessions add", "ms/s", 1, 1, 1, func(e *ensemble, _ int) (float64, error) { return e.idle(900) })
	measure("memory of a server after these loads", "MiB", 0, 0, 1, func(e *ensemble, _ int) (float64, error) { return e.memory() })
	measure("leader killed, until another server's client writes", "ms", 0.2, 0, 3, func(e *ensemble, _ int) (float64, error) { return e.failOver(ctx) })
	say("the load of the machine is %s", figure.Load())
	return errors.Join(err, figure.Table(os.Stdout, rows))
}

// rate returns the operations a second. The clients are spread over the servers, beginning with the one at first.
func (e *ensemble) rate(l load, first int) (float64, error) {
	dir := "/" + rand.Text()[:8]
	if err := visit(e.addresses[0], func(c *client) error {
		_, err := c.call(request(opCreate, dir, value, open, 0))
		return err
	}); err != nil {
		return 0, err
	}
	var numbers []int
	clients := make([]client, l.clients)
	address := func(i int) string { return e.addresses[(first+i)%len(e.addresses)] }
	for i := range clients {
		if err := clients[i].connect(address(i)); err != nil {
			return 0, err
		}
		defer clients[i].sock.Close()
		defer clients[i].call(request(opClose))
		numbers = append(numbers, i)
	}
	var done atomic.Int64
	began, used := time.Now(), e.processorTime()
	err := rig.All(numbers, func(i int) error {
		for time.Since(began) < turn {
			n, err := l.do(&clients[i], address(i), dir)
			if err != nil {
				return fmt.Errorf("%s at %s: %w", l.name, address(i), err)
			}
			done.Add(int64(n))
		}
		return nil
	})
	rate := float64(done.Load()) / time.Since(began).Seconds()
	e.costs = append(e.costs, figure.Microseconds(e.processorTime()-used)/float64(done.Load()))
	return rate, err
}

func (e *ensemble) processorTime() (sum time.Duration) {
	for _, p := range e.programs {
		used, _ := figure.ProcessorTime(p.Pid()) // a server that is gone shows in the load's error
		sum += used
	}
	return sum
}

// puts returns how many puts a second a node's etcd.sock takes. No write of the port can be faster.
func puts(ctx context.Context, d *rig.Daemon) (n float64, err error) {
	c, err := node.Dial(ctx, d.Socket())
	if err != nil {
		return 0, err
	}
	defer c.Close(ctx)
	began := time.Now()
	for ; err == nil && time.Since(began) < turn; n++ {
		_, err = c.Etcd().Put(ctx, "figure", string(value))
	}
	return n / time.Since(began).Seconds(), err
}

// idle returns the processor time a second that n sessions add to all servers. Each pings every 10 s.
func (e *ensemble) idle(n int) (float64, error) {
	const every, rounds = 10 * time.Second, 2
	used := e.processorTime()
	time.Sleep(every)
	without := e.processorTime() - used
	clients, numbers := make([]client, n), make([]int, n)
	for i := range numbers {
		numbers[i] = i
	}
	for some := range slices.Chunk(numbers, 90) {
		if err := rig.All(some, func(i int) error { return clients[i].connect(e.addresses[i%len(e.addresses)]) }); err != nil {
			return 0, err
		}
	}
	defer rig.All(numbers, func(i int) error { clients[i].call(request(opClose)); return clients[i].sock.Close() })
	tick := time.NewTicker(every / time.Duration(n))
	defer tick.Stop()
	for i := range (1 + rounds) * n {
		<-tick.C
		if i == n {
			used = e.processorTime()
		}
		clients[i%n].send(request(opPing).packet(pingXid))
	}
	return figure.Milliseconds((e.processorTime()-used)/rounds-without) / every.Seconds(), nil
}

// imported measures the memory that the import of a tree adds to a node. Its data is random, which is the worst case.
func (r run) imported(ctx context.Context) error {
	const treeMiB = 62
	zk, errA := r.startZooKeeper(ctx, 1)
	port, nodes, errB := r.startNodes(ctx, "512MiB")
	if err := errors.Join(errA, errB); err != nil {
		return err
	}
	_, errA = zk.fill(58_000, 1000)
	before, errB := port.memory()
	said, err := output(ctx, r.peer, "app", "import", "shop", "--zookeeper", zk.addresses[0], "--socket", nodes[0].Socket())
	if err = errors.Join(errA, errB, err); err != nil {
		return err
	}
	say("%s", strings.TrimSpace(said))
	time.Sleep(10 * time.Second)
	errA = port.ready(ctx)
	after, errB := port.memory()
	return errors.Join(errA, errB, figure.Table(os.Stdout, []figure.Row{figure.NoSlower("ZooKeeper port: memory that an import adds to a node", after-before, treeMiB, "MiB", 4, "the tree")}))
}

// fill creates n znodes with so many random bytes each, and returns the memory.
func (e *ensemble) fill(n, size int) (float64, error) {
	err := visit(e.addresses[0], func(c *client) error {
		_, err := c.call(request(opCreate, "/fill", "", open, 0))
		for data := make([]byte, size); err == nil && n > 0; n -= depth {
			var packets []byte
			for range depth {
				rand.Read(data)
				packets = append(packets, request(opCreate, "/fill/n", data, open, 2).packet(1)...)
			}
			_, err = c.pipeline(packets, depth)
		}
		return err
	})
	if err != nil {
		return 0, err
	}
	return e.memory()
}

// memory returns the median of the servers' resident memory, after a short rest.
func (e *ensemble) memory() (float64, error) {
	time.Sleep(2 * time.Second)
	var all []float64
	for _, p := range e.programs {
		mib, err := figure.ResidentMiB(p.Pid())
		if err != nil {
			return 0, err
		}
		all = append(all, mib)
	}
	return figure.Median(all), nil
}

// failOver kills the leader, and returns the milliseconds until a client of another server has written. A client
// that loses its connection tries again after 5 ms; ZooKeeper's own waits for a second or more.
func (e *ensemble) failOver(ctx context.Context) (float64, error) {
	leader, err := e.leader(ctx)
	if err != nil {
		return 0, err
	}
	var c client
	address := e.addresses[(leader+1)%len(e.addresses)]
	if err := c.connect(address); err != nil {
		return 0, err
	}
	began := time.Now()
	e.programs[leader].Off()
	err = await(ctx, 5*time.Millisecond, func() error {
		_, err := c.call(write("/"))
		if err != nil {
			c.sock.Close()
			if await(ctx, 5*time.Millisecond, func() error { return c.connect(address) }) == nil {
				_, err = c.call(write("/"))
			}
		}
		return err
	})
	took := time.Since(began)
	if err != nil {
		return 0, err
	}
	c.call(request(opClose))
	c.sock.Close()
	if e.programs[leader], err = e.start(leader); err == nil {
		err = e.ready(ctx)
	}
	time.Sleep(3 * time.Second) // the server that has come back settles
	return figure.Milliseconds(took), err
}
