package failover

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/cluster-test/writer"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// Arg makes a program that calls Main a member of a cluster that is measured.
const Arg = "failover-child"

// Main is that member, if this process was started as one. It does not return then.
func Main() {
	if len(os.Args) < 2 || os.Args[1] != Arg {
		return
	}
	if err := serve(os.Stdin, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "failover:", err)
		os.Exit(1)
	}
	os.Exit(0)
}

// config is the first line of standard input.
type config struct {
	Name, Dir, Address string
	Port               int
	Serial             bool // see member.writes

	Secret string // a node of ours, if there is one
	Join   []string

	StockSocket string // else a client of the stock member at this socket
}

// What follows on standard input; each is answered by one line.
const (
	leads = "leads" // true or false
	begin = "begin" // to write; ok
	look  = "look"  // the writes since then, as JSON
	quiet = "quiet" // the same, when those under way have ended or a second is over, and write no more
	stop  = "stop"  // gracefully; ok comes first
	pid   = "pid"   // of this process
	hold  = "hold"  // to want the lock, from now on; ok
	held  = "held"  // since when it holds it, in nanoseconds since 1970; 0: not yet
)

// member is what both kinds have.
type member struct {
	client *clientv3.Client
	leads  func() bool
	close  func() error
	node   *node.Node // nil for stock etcd
	held   atomic.Int64
}

// lockTTL is the TTL of the lock. It is long, so a wait for it would show in the figure.
const lockTTL = 10 * time.Second

// hold takes one lock after the other; each name is used once.
func (m *member) hold(name string) {
	m.held.Store(0)
	go func() {
		if err := m.lock(context.Background(), name); err != nil {
			fmt.Fprintln(os.Stderr, "failover:", err)
			return
		}
		m.held.Store(time.Now().UnixNano())
	}()
}

func (m *member) lock(ctx context.Context, name string) error {
	if m.node != nil {
		_, err := m.node.Mutex(name, recipes.LockOptions{TTL: lockTTL}).Lock(ctx)
		return err
	}
	for {
		session, err := concurrency.NewSession(m.client, concurrency.WithTTL(int(lockTTL.Seconds())))
		if err != nil {
			return err
		}
		// A waiter's session can expire while its member forwards a renewal to a leader without power.
		if err := concurrency.NewMutex(session, name).Lock(ctx); !errors.Is(err, concurrency.ErrSessionExpired) {
			return err
		}
	}
}

func serve(in io.Reader, out io.Writer) error {
	lines := bufio.NewScanner(in)
	if !lines.Scan() {
		return errors.New("there is no configuration")
	}
	var c config
	if err := json.Unmarshal(lines.Bytes(), &c); err != nil {
		return err
	}
	start := ours
	if c.Secret == "" {
		start = stock
	}
	m, err := start(c)
	if err != nil {
		return err
	}
	fmt.Fprintln(out, "ready")
	var w *writer.Writer // from begin until quiet
	for lines.Scan() {
		what, name, _ := strings.Cut(lines.Text(), " ")
		switch what {
		case stop:
			fmt.Fprintln(out, "ok")
			return m.close()
		case pid:
			fmt.Fprintln(out, os.Getpid())
		case hold:
			m.hold(name)
			fmt.Fprintln(out, "ok")
		case held:
			fmt.Fprintln(out, m.held.Load())
		case leads:
			fmt.Fprintln(out, m.leads())
		case begin:
			w = m.writes("failover/"+c.Name, c.Serial)
			fmt.Fprintln(out, "ok")
		case look:
			json.NewEncoder(out).Encode(w.Log())
		case quiet:
			json.NewEncoder(out).Encode(w.Stop(time.Second))
		default:
			return fmt.Errorf("asked for %q", lines.Text())
		}
	}
	if w != nil {
		w.Stop(0)
	}
	return m.close()
}

func ours(c config) (*member, error) {
	n, err := node.Start(context.Background(), node.Config{
		Name: c.Name, Cluster: "failover", Join: c.Join, Secret: node.SecretFile(c.Secret), Listen: c.Address, Advertise: c.Address, BasePort: c.Port,
		DataDir: c.Dir, Socket: c.Dir + ".run/peer.sock", Logger: slog.New(slog.NewTextHandler(os.Stderr, nil)),
	})
	if err != nil {
		return nil, err
	}
	return &member{client: n.Etcd(), leads: func() bool { s := n.Status(); return s.Leader == s.ID }, close: n.Close, node: n}, n.Ready(context.Background())
}

// stock is a client of the stock member on this machine.
func stock(c config) (*member, error) {
	client, err := rig.DialStock(context.Background(), c.StockSocket)
	if err != nil {
		return nil, err
	}
	return &member{client: client, leads: func() bool { return rig.IsLeader(context.Background(), client) }, close: client.Close}, nil
}

// writes begins a write every few milliseconds, or if serial is set, as soon as the previous one has returned.
func (m *member) writes(key string, serial bool) *writer.Writer {
	value := strings.Repeat("v", 100)
	c := writer.Config{Every: 5 * time.Millisecond}
	if serial {
		c = writer.Config{Every: 100 * time.Microsecond, MaxInFlight: 1}
	}
	c.Put = func(ctx context.Context, _ int) error {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		_, err := m.client.Put(ctx, key, value)
		return err
	}
	return writer.Start(c)
}
