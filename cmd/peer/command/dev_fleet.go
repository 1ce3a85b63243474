package command

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/quorate/quorate/internal/dirlock"
	"github.com/quorate/quorate/internal/durable"
	"github.com/quorate/quorate/internal/freeport"
	"github.com/quorate/quorate/node"
)

// A plan holds the settings that the nodes of dev --nodes share. It is kept in
// the directory, so that a second start finds the same cluster.
type plan struct {
	Cluster string   `json:"cluster"`
	Secret  string   `json:"secret"`
	Bases   []int    `json:"bases"` // the base port of each node
	Join    []string `json:"join"`
}

const (
	planFile  = "dev.json"
	fleetSock = "dev.sock"
	fleetHost = "127.0.0.1"
)

// runFleet starts n processes and supervises them.
func runFleet(c *call, n int) (err error) {
	if _, err := c.logger(); err != nil { // only to check --log-level, which is passed to the children
		return err
	}
	dir := c.path("dir")
	if dir == "" {
		if dir, err = os.MkdirTemp("", "peer-dev-"); err != nil {
			return failure(codeMend, "no temporary directory can be made", err.Error(), "name a directory with --dir, or set TMPDIR")
		}
		defer func() {
			if rerr := os.RemoveAll(dir); rerr != nil && err == nil {
				err = fmt.Errorf("remove the temporary directory: %w", rerr)
			}
		}()
	}
	if dir, err = filepath.Abs(dir); err != nil {
		return fmt.Errorf("find %s: %w", dir, err)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return failure(codeMend, dir+" cannot be created", err.Error(), "name another directory with --dir")
	}
	lock, err := dirlock.Lock(dir)
	if errors.Is(err, dirlock.ErrInUse) {
		return failure(codeMend, dir+" is in use", err.Error(), "stop the process that uses it, or name another directory with --dir")
	}
	if err != nil {
		return failure(codeMend, dir+" cannot be written", err.Error(), "make it writable for this user, or name another directory with --dir")
	}
	defer lock.Unlock()
	p, err := loadPlan(dir, n)
	if err != nil {
		return err
	}
	f, err := newFleet(c, dir, p)
	if err != nil {
		return err
	}
	return f.run()
}

// readPlan reads the plan of an earlier start in dir, which must be for n nodes. It returns an
// error that wraps fs.ErrNotExist if dir has no plan.
func readPlan(dir string, n int) (p plan, err error) {
	file := filepath.Join(dir, planFile)
	text, err := os.ReadFile(file)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return p, err
	case err != nil:
		return p, failure(codeMend, file+" cannot be read", err.Error(), "name another directory with --dir")
	case json.Unmarshal(text, &p) != nil || len(p.Bases) == 0 || len(p.Bases) != len(p.Join):
		return p, failure(codeMend, file+" cannot be read", "it is not what dev --nodes writes there", "name another directory with --dir")
	case len(p.Bases) != n:
		return p, failure(codeMend, fmt.Sprintf("%s holds %d nodes", dir, len(p.Bases)), fmt.Sprintf("--nodes is %d", n), fmt.Sprintf("use --nodes %d, or another --dir", len(p.Bases)))
	}
	return p, nil
}

// loadPlan reads the plan of an earlier start in dir, or makes one for n nodes.
func loadPlan(dir string, n int) (plan, error) {
	p, err := readPlan(dir, n)
	if !errors.Is(err, fs.ErrNotExist) {
		return p, err
	}
	file := filepath.Join(dir, planFile)
	if _, err := os.Stat(filepath.Join(dir, "state.json")); err == nil {
		return p, failure(codeMend, dir+" holds one node", fmt.Sprintf("--nodes is %d", n), "leave out --nodes, or use another --dir")
	}
	p = plan{Cluster: "dev", Secret: node.NewSecret()}
	for range n {
		// Reserve three ports: for gossip, the cluster RPC and raft. While this process lives,
		// package freeport gives them to no other caller, even if the node is down.
		base, _, err := freeport.Block(3)
		if err != nil {
			return p, err
		}
		p.Bases = append(p.Bases, base)
		p.Join = append(p.Join, net.JoinHostPort(fleetHost, strconv.Itoa(base)))
	}
	text, err := json.Marshal(p)
	if err == nil {
		err = durable.WriteFile(file, text, 0o600) // durable, because the nodes' data is useless without the secret
	}
	if err != nil {
		return p, failure(codeMend, file+" cannot be written", err.Error(), "name another directory with --dir")
	}
	return p, nil
}

// again returns the current command line with word appended as a subcommand. It keeps the flags of
// the program in which the command is mounted, and drops the flags of the command itself.
func (c *call) again(word string) []string {
	last := 0
	for i, w := range c.line.Argv {
		if !strings.HasPrefix(w, "-") {
			last = i
		}
	}
	return append(slices.Clone(c.line.Argv[:last+1]), word)
}
