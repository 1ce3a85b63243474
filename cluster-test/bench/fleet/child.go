package fleet

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"math/rand/v2"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/cluster-test/writer"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/pki"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// ChildArg makes this program a child with nodes inside.
const ChildArg = "fleet-child"

// An order is one line of a child's standard input.
type order struct {
	Do string
	At time.Time // from when a time is counted

	Name, Dir, Secret string
	Join              []string
	Ports             []int // the base port of each node; 0 for a client

	Endpoints []string // for stock clients
	TLS       pki.Files
}

// A result is the line that answers it.
type result struct {
	Error  string
	Took   time.Duration
	Status node.Status
	Pairs  []pair
}

type child struct {
	nodes  []*node.Node
	client bool
	keys   []*recipes.Keys
	writer *writer.Writer

	profiling *os.File
}

// Child carries out orders until stdin ends. It is killed, so it closes nothing.
func Child(stdin io.Reader) error {
	var c child
	for in, out := json.NewDecoder(stdin), json.NewEncoder(os.Stdout); ; {
		var o order
		if err := in.Decode(&o); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		r, err := c.do(context.Background(), o)
		if err != nil {
			r.Error = err.Error()
		}
		if err := out.Encode(r); err != nil {
			return err
		}
	}
}

func (c *child) do(ctx context.Context, o order) (r result, err error) {
	switch o.Do {
	case "start":
		err = c.start(ctx, o)
	case "status":
		r.Status = c.nodes[0].Status()
	case "used":
		r.Took = figure.OwnProcessorTime()
	case "profile":
		err = c.profile(o.Name)
	case "compare":
		r.Pairs, err = compare(ctx, c.nodes[0], o)
	case "write":
		c.writer = writer.Start(writer.Config{Put: c.write, Every: 100 * time.Microsecond, Most: 1})
	case "written":
		err = until(ctx, "a write is done", func() (ok bool, _ error) { r.Took, ok = c.writer.Log().First(o.At); return ok, nil })
		c.writer.Stop(time.Second)
	case "register":
		err = rig.All(c.nodes, func(n *node.Node) error {
			wait.Sleep(ctx, rand.N(10*time.Second/3)) // spread over the time between two renewals, as real machines are
			_, err := n.Register(ctx, recipes.Instance{Service: "web", Addr: n.Status().Name + ":80"})
			return err
		})
	case "watch":
		for _, n := range c.nodes {
			c.keys = append(c.keys, n.Keys("/fleet/"))
		}
		err = c.change(ctx)
	case "change":
		err = c.change(ctx)
		r.Took = time.Since(o.At)
	case "read":
		err = rig.All(c.nodes, func(n *node.Node) error { _, err := n.Etcd().Get(ctx, "/fleet/key"); return err })
		r.Took = time.Since(o.At)
	default:
		err = errors.New("there is no such order")
	}
	return r, err
}

// startsAtOnce is how many clients of one process start at a time.
const startsAtOnce = 16

func (c *child) start(ctx context.Context, o order) error {
	c.nodes, c.client = make([]*node.Node, len(o.Ports)), o.Ports[0] == 0
	var all []int
	for i := range o.Ports {
		all = append(all, i)
	}
	turn := make(chan struct{}, startsAtOnce)
	return rig.All(all, func(i int) (err error) {
		if c.client {
			turn <- struct{}{}
			defer func() { <-turn }()
		}
		cfg := node.Config{
			Name: o.Name, Cluster: "bench", Join: o.Join, Secret: node.SecretText(o.Secret), BasePort: o.Ports[i], Client: c.client,
			DataDir: filepath.Join(o.Dir, strconv.Itoa(i)),
		}
		if len(all) > 1 {
			cfg.Name += strconv.Itoa(i)
		}
		for _, at := range o.Endpoints {
			u, err := url.Parse(at)
			if err != nil {
				return err
			}
			cfg.EtcdConfig = func(e *embed.EtcdConfig) {
				e.ListenClientUrls, e.AdvertiseClientUrls = append(e.ListenClientUrls, *u), append(e.AdvertiseClientUrls, *u)
				e.ClientTLSInfo.CertFile, e.ClientTLSInfo.KeyFile = o.TLS.CertFile, o.TLS.KeyFile
			}
		}
		if c.nodes[i], err = node.Start(ctx, cfg); err != nil {
			return err
		}
		return c.nodes[i].Ready(ctx)
	})
}

// write writes one key. A client reads first, since its writes do not need the member that serves it.
func (c *child) write(ctx context.Context, n int) error {
	etcd := c.nodes[0].Etcd()
	if c.client {
		if _, err := etcd.Get(ctx, "/written"); err != nil {
			return err
		}
	}
	_, err := etcd.Put(ctx, "/written", strconv.Itoa(n))
	return err
}

// change writes a key, and waits until the watch of each node has reported it.
func (c *child) change(ctx context.Context) error {
	want := time.Now().String()
	if _, err := c.nodes[0].Etcd().Put(ctx, "/fleet/key", want); err != nil {
		return err
	}
	for _, k := range c.keys {
		for v, _ := k.Get("/fleet/key"); string(v) != want; v, _ = k.Get("/fleet/key") {
			if !wait.Sleep(ctx, time.Millisecond) {
				return ctx.Err()
			}
		}
	}
	return nil
}
