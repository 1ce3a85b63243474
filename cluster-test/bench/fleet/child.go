package fleet

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/pki"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// ChildArg makes this program a child with nodes inside.
const ChildArg = "fleet-child"

// An order is one line of a child's standard input.
type order struct {
	Do string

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
	Row    figure.Row
}

type child struct {
	nodes  []*node.Node
	client bool
	locks  []*recipes.Held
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
	case "compare":
		r.Row, err = compare(ctx, c.nodes[0], o)
	case "fill":
		err = c.fill(ctx)
	case "consume":
		err = c.consume(ctx)
	case "produce":
		r.Took, err = c.produce(ctx)
	case "losses":
		r.Row = c.countLosses()
	default:
		err = errors.New("there is no such order")
	}
	return r, err
}

func (c *child) start(ctx context.Context, o order) error {
	c.nodes, c.client = make([]*node.Node, len(o.Ports)), o.Ports[0] == 0
	var all []int
	for i := range o.Ports {
		all = append(all, i)
	}
	return rig.All(all, func(i int) (err error) {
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
