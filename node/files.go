package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"path/filepath"
	"slices"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/files"
	"github.com/quorate/quorate/recipes"
)

// FilesConfig says where this machine keeps the directories of [Node.Files], and how much space they may
// take.
type FilesConfig struct {
	// Dir is the directory for the files. It must hold nothing else, and no other node may use it.
	// Programs of other users can read the files only if Dir is set, since they cannot enter DataDir. A
	// missing directory is created with mode 0750. If empty, "files" in DataDir.
	Dir string

	// Space is how many bytes all versions may take together; plan for three versions of each name. If
	// zero, there is no limit. If negative, this machine stores no files. In any case 1 GiB of the
	// disk stays free.
	Space int64

	// Rate limits how many bytes of files a member writes per second while clients write to the store.
	// The store's log shares the disk, and would be slowed down. If zero, 40 MiB; if negative, there is
	// no limit.
	Rate int64
}

const defaultFilesRate = 40 << 20

func (c *FilesConfig) check() (err error) {
	if c.Rate > 0 && c.Rate < 128<<10 {
		return refuse(fmt.Sprintf("Files.Rate is %d bytes a second", c.Rate), "files would be copied too slowly", "set it to 128 KiB or more, or leave it out for 40 MiB")
	}
	if c.Dir != "" {
		c.Dir, err = filepath.Abs(c.Dir)
	}
	return err
}

// Files returns the directory of that name, which is copied to all machines. See
// [recipes.Client.Files].
func (n *Node) Files(name string) *recipes.Files { return n.client.Files(name) }

// nodeFiles is the node's part of the Files recipe.
type nodeFiles struct {
	*files.Keeper
	dir    string
	unlock func() // nil if the directory is in the data directory, which is locked already
}

func (n *Node) openFiles() (err error) {
	c := n.cfg.Files
	n.files.dir = cmp.Or(c.Dir, n.dir.Files())
	if n.files.dir != n.dir.Files() && c.Space >= 0 {
		if n.files.unlock, err = datadir.LockFiles(c.Dir); err != nil {
			return err
		}
	}
	n.files.Keeper = files.New(n.life, files.Config{
		ID: n.id, Name: n.cfg.Name, Dir: n.files.dir, Space: c.Space, Rate: max(cmp.Or(c.Rate, defaultFilesRate), 0),
		Client: n.cfg.Client, TTL: n.cfg.TTL, Log: n.log,
		Event: func(name, text string) { n.events.add(Event{Type: "files_changed", Name: name, Text: text}) },
		Revision: func() (int64, bool) {
			if m, _ := n.runner.current(); m != nil {
				return m.Revision(), true
			}
			return 0, false
		},
	})
	return nil
}

func (n *Node) startFiles() {
	c := files.Cluster{Recipes: n.client, Nodes: n.running}
	c.RPC = func() string {
		if f := n.cluster(); f != nil && !n.cfg.Client {
			return f.own.RPC.String()
		}
		return ""
	}
	c.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
		if f := n.cluster(); f != nil {
			return f.asker.Files(ctx, addr)
		}
		return nil, errors.New("this node is alone")
	}
	n.files.Start(c)
	for _, s := range n.apps {
		c.Recipes = s.callers
		s.files.Start(c)
	}
}

// running returns, by node ID, the RPC addresses of the other nodes that seem to run.
func (n *Node) running() map[string]string {
	c := n.cluster()
	if c == nil {
		return nil
	}
	addrs := map[string]string{}
	for _, m := range n.knownMembers() {
		addrs[m.node] = m.rpc.String()
	}
	for _, x := range c.driver.Status().Nodes {
		switch {
		case x.Foreign || !x.Gossip && !x.RPC && !x.GossipSince.IsZero():
			delete(addrs, x.ID)
		case x.Founder.RPC.IsValid():
			addrs[x.ID] = x.Founder.RPC.String()
		}
	}
	return addrs
}

// release ends all work on files, and unlocks their directory.
func (f *nodeFiles) release() {
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	f.Close(ended)
	if f.unlock != nil {
		f.unlock()
	}
}

// problems reports the files that this machine cannot fetch.
func (f *nodeFiles) problems() []Problem {
	all := filesProblems(f.Lags(), f.dir, "")
	apps := f.Apps()
	for _, name := range slices.Sorted(maps.Keys(apps)) {
		all = append(all, filesProblems(apps[name].Lags(), filepath.Join(f.dir, "@"+name), name)...)
	}
	return all
}

func filesProblems(lags []files.Lag, dir, app string) (all []Problem) {
	for _, l := range lags {
		what, flag := l.Name, ""
		if app != "" {
			what, flag = l.Name+" of application "+app, " --app "+app
		}
		if l.Gone {
			all = append(all, Problem{Code: "files-gone", What: fmt.Sprintf("no machine has version %d of the files %s", l.Number, what),
				Why: "the machines that had it are down or have lost it, or the store was restored; each machine keeps what it has",
				Do:  "start a machine that has it; or, on a machine that has another version, publish that one: peer files put " + l.Name + " " + problem.Word(filepath.Join(dir, l.Name, "current")) + flag})
			continue
		}
		p := Problem{Code: "files-behind", What: fmt.Sprintf("this machine cannot get version %d of the files %s", l.Number, what), Why: l.Why,
			Do: "fix the cause; the machine keeps its version, and retries automatically"}
		if l.Do != "" {
			p.Do = l.Do + "; the machine keeps its version, and retries automatically"
		}
		all = append(all, p)
	}
	return all
}
