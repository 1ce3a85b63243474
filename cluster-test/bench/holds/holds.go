// Package holds measures locks that programs hold over HTTP, on three nodes in this process.
package holds

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/web"
	"github.com/quorate/quorate/node"
)

const (
	takes, warm = 3000, 300
	kills       = 200
	holders     = 500
)

// Run measures the four figures.
func Run(ctx context.Context, say func(format string, args ...any)) (rows []figure.Row, err error) {
	dir, err := os.MkdirTemp("", "qb") // short, for the sockets in it
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	// Without fsync the disk does not hide what HTTP costs.
	c, err := rig.StartInside(ctx, dir, func(c *node.Config) { c.EtcdConfig = func(e *embed.EtcdConfig) { e.UnsafeNoFsync = true } })
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	load := figure.Load()
	for _, measure := range []func(context.Context, []*node.Node) ([]figure.Row, error){free, killed, many} {
		more, err := measure(ctx, c.Nodes)
		if rows = append(rows, more...); err != nil {
			return rows, err
		}
	}
	say("load %s before and %s after", load, figure.Load())
	return rows, nil
}

// until reads lines up to the one with that event.
func until(in *bufio.Reader, event string) (string, error) {
	for {
		line, err := in.ReadString('\n')
		if err != nil {
			return "", fmt.Errorf("the answer ended without %s: %w", event, err)
		}
		if strings.Contains(line, `"event":"`+event+`"`) {
			return line, nil
		}
	}
}

// ask opens a connection, and asks for a lock on it.
func ask(socket, name string) (net.Conn, error) {
	c, err := net.Dial("unix", socket)
	if err != nil {
		return nil, err
	}
	c.SetDeadline(time.Now().Add(time.Minute))
	if _, err := fmt.Fprintf(c, "POST /v1/locks/%s HTTP/1.1\r\nHost: localhost\r\n\r\n", name); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// free takes a free lock in turns: over a new connection, and in the process.
func free(ctx context.Context, nodes []*node.Node) ([]figure.Row, error) {
	var overHTTP, inside []time.Duration
	clients := make([]*http.Client, len(nodes))
	for i, n := range nodes {
		clients[i] = &http.Client{Transport: web.Unix(n.Socket())}
		defer clients[i].CloseIdleConnections()
	}
	for i := range warm + takes {
		n := nodes[i%len(nodes)]
		remote, err := takeOnce(ctx, n.Socket(), clients[i%len(nodes)])
		if err != nil {
			return nil, err
		}
		began := time.Now()
		h, err := n.Mutex("free-inside").Lock(ctx)
		if err != nil {
			return nil, err
		}
		if i >= warm {
			overHTTP, inside = append(overHTTP, remote), append(inside, time.Since(began))
		}
		if err := h.Release(ctx); err != nil {
			return nil, err
		}
	}
	p50 := func(all []time.Duration) float64 { return figure.Milliseconds(figure.Quantile(all, 0.5)) }
	return []figure.Row{figure.NoSlower("a free lock over HTTP, with its connection, beside the same in process", p50(overHTTP), p50(inside), "ms", 2.5, "p50")}, nil
}

// takeOnce returns how long it took to get a lock. It returns when the lock is free again.
func takeOnce(ctx context.Context, socket string, client *http.Client) (time.Duration, error) {
	began := time.Now()
	c, err := ask(socket, "free-over-http")
	if err != nil {
		return 0, err
	}
	defer c.Close()
	line, err := until(bufio.NewReader(c), "held")
	took := time.Since(began)
	if err != nil {
		return 0, err
	}
	_, id, _ := strings.Cut(line, `"hold":"`)
	id, _, _ = strings.Cut(id, `"`)
	req, err := http.NewRequestWithContext(ctx, http.MethodDelete, "http://localhost/v1/holds/"+id, nil)
	if err != nil {
		return 0, err
	}
	r, err := client.Do(req)
	if err != nil {
		return 0, err
	}
	if r.Body.Close(); r.StatusCode != http.StatusNoContent {
		return 0, fmt.Errorf("give the lock back: %s", r.Status)
	}
	return took, nil
}

// HolderArg makes the program a holder that waits to be killed.
const HolderArg = "holds-holder"

// Holder holds a lock at the socket that the first line of stdin names, until stdin ends.
func Holder(stdin io.Reader) error {
	in := bufio.NewReader(stdin)
	socket, err := in.ReadString('\n')
	if err != nil {
		return err
	}
	c, err := ask(strings.TrimSpace(socket), "killed")
	if err != nil {
		return err
	}
	defer c.Close()
	line, err := until(bufio.NewReader(c), "held")
	if err != nil {
		return err
	}
	fmt.Print(line)
	_, err = io.Copy(io.Discard, in)
	return err
}

// killed kills holders, while a caller of another node waits.
func killed(ctx context.Context, nodes []*node.Node) ([]figure.Row, error) {
	var took []time.Duration
	for i := range kills {
		d, err := killOne(ctx, nodes[i%len(nodes)], nodes[(i+1)%len(nodes)])
		if err != nil {
			return nil, err
		}
		took = append(took, d)
	}
	const name = "the client is killed → the next holder, at another node"
	return []figure.Row{
		figure.Print(name+", p50", figure.Milliseconds(figure.Quantile(took, 0.5)), "ms"),
		figure.AtMost(name, figure.Milliseconds(figure.Quantile(took, 0.99)), "ms", 20, "p99"),
	}, nil
}

func killOne(ctx context.Context, first, second *node.Node) (time.Duration, error) {
	self, err := os.Executable()
	if err != nil {
		return 0, err
	}
	cmd := exec.CommandContext(ctx, self, HolderArg)
	cmd.Stderr = os.Stderr
	in, errIn := cmd.StdinPipe()
	out, errOut := cmd.StdoutPipe()
	if err := errors.Join(errIn, errOut, cmd.Start()); err != nil {
		return 0, err
	}
	defer cmd.Wait()
	defer cmd.Process.Kill()
	fmt.Fprintln(in, first.Socket())
	if _, err := until(bufio.NewReader(out), "held"); err != nil {
		return 0, err
	}
	next, err := ask(second.Socket(), "killed")
	if err != nil {
		return 0, err
	}
	defer next.Close()
	for info, err := range second.Mutex("killed").Watch(ctx) {
		if err != nil {
			return 0, err
		}
		if len(info.Waiters) > 0 {
			break
		}
	}
	time.Sleep(5 * time.Millisecond) // the waiter has come to rest
	began := time.Now()
	cmd.Process.Kill()
	_, err = until(bufio.NewReader(next), "held")
	return time.Since(began), err
}

// inUse is the memory of this process for its heap and its stacks.
func inUse() float64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // the first leaves what pools had
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc + m.StackInuse)
}

// many has callers of one node hold a lock each, and closes their connections at once. The memory includes
// the keys in all three members, and the callers' ends of the connections.
func many(ctx context.Context, nodes []*node.Node) ([]figure.Row, error) {
	var all []net.Conn
	closeAll := func() {
		for _, c := range all {
			c.Close()
		}
	}
	defer closeAll()
	before := inUse()
	for i := range holders {
		c, err := ask(nodes[0].Socket(), fmt.Sprint("many-", i))
		if err != nil {
			return nil, err
		}
		all = append(all, c)
		if _, err := until(bufio.NewReader(c), "held"); err != nil {
			return nil, err
		}
	}
	rows := []figure.Row{figure.AtMost("memory that a holder costs", (inUse()-before)/holders/1024, "KiB", 80, "")}
	began := time.Now()
	closeAll()
	for {
		held, err := nodes[1].Recipes().Locks(ctx)
		if err != nil {
			return rows, err
		}
		if len(held) == 0 {
			return append(rows, figure.AtMost(fmt.Sprint(holders, " connections close at once → all is free"), time.Since(began).Seconds(), "s", 0.5, "")), nil
		}
		time.Sleep(5 * time.Millisecond)
	}
}
