package upgrade

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/quorate/quorate/cluster-test/rig"
)

// Users use a cluster by the commands of all its versions, as scripts do: one at each
// node, one command after the other, each with another version's program.
type Users struct {
	nodes  []*Node
	builds []Build
	name   string // of their queue and keys: other users of the cluster have their own
	dir    string // has what the commands under locks wrote, a file each
	end    context.CancelFunc
	work   sync.WaitGroup

	receivers []rig.Program // one at each node, all the time

	mu     sync.Mutex
	rounds int
	done   map[string][]string // by user: what was acknowledged, in order
	failed []error
}

// turns are held by one user at a time, on any node. Each has a file that records its holders.
var turns = [][]string{
	{"lock", "turn", "--ttl", ttl},
	{"election", "run", "turn", "--ttl", ttl},
	{"semaphore", "turn", "--ttl", ttl},
}

// pace is how long a user rests after a round.
const pace = 300 * time.Millisecond

// ttl outlasts each restart of a daemon, also on a busy machine.
const ttl = "60s"

// turn writes when it begins and ends, with the fence.
const turn = `echo "begin $PEER_FENCE" >>"$0"; sleep 0.02; echo "end $PEER_FENCE" >>"$0"`

// Work begins to use the nodes.
func Work(ctx context.Context, nodes []*Node, builds []Build, dir string) (*Users, error) {
	u := &Users{nodes: nodes, builds: builds, name: filepath.Base(dir), dir: dir, done: map[string][]string{}}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	ctx, u.end = context.WithCancel(ctx)
	for i, n := range nodes {
		u.work.Go(func() {
			for round := i; ctx.Err() == nil; round++ {
				if err := u.round(ctx, n, builds[round%len(builds)], fmt.Sprintf("%s-%05d", n.Name, round)); err != nil {
					u.fail(err)
				}
				time.Sleep(pace)
			}
		})
		r, err := n.Background(builds[i%len(builds)], filepath.Join(dir, "receive-"+n.Name), "queue", "receive", u.name, "--loop", "--ttl", ttl, "--", "sh", "-c", handle, u.handled())
		if err != nil {
			u.end()
			return nil, err
		}
		u.receivers = append(u.receivers, r)
	}
	return u, nil
}

// round has one user do everything once.
func (u *Users) round(ctx context.Context, n *Node, b Build, name string) error {
	var all error
	for _, t := range turns {
		file := filepath.Join(u.dir, t[0])
		_, err := u.command(ctx, n, b, slices.Concat(t, []string{"--", "sh", "-c", turn, file})...)
		all = errors.Join(all, err)
	}
	// Both are safe to repeat, so a failed one is repeated, as a script would do.
	for _, c := range [][]string{{"kv", "put", u.name + "/" + name, name}, {"queue", "enqueue", u.name, name, "--id", name, "--key", n.Name}} {
		err := errors.New("")
		for end := time.Now().Add(patience); err != nil && time.Now().Before(end); {
			_, err = u.command(ctx, n, b, c...)
		}
		if err != nil {
			return errors.Join(all, err)
		}
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.rounds++
	u.done[n.Name] = append(u.done[n.Name], name)
	return all
}

// ends are the messages of commands whose daemon is not running, or has stopped.
var ends = []string{"no node answers on", "ended before it answered", "ask node on", "stopped before it responded", "query node on"}

// command runs one to its end, also when ctx is over. Where no daemon runs it waits for one,
// as a script does with wait-ready.
func (u *Users) command(ctx context.Context, n *Node, b Build, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), patience)
	defer cancel()
	for {
		out, err := n.Peer(ctx, b, args...)
		if err == nil || ctx.Err() != nil || !slices.ContainsFunc(ends, func(text string) bool { return strings.Contains(err.Error(), text) }) {
			return out, err
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// handle writes an item down.
const handle = `echo "$(cat)" >>"$0"`

func (u *Users) handled() string { return filepath.Join(u.dir, "handled") }

func (u *Users) fail(err error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.failed = append(u.failed, err)
}

// Rounds waits until every user has done everything this often since the call, and returns
// what failed since the last one.
func (u *Users) Rounds(ctx context.Context, more int) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	was := map[string]int{}
	for {
		u.mu.Lock()
		err, ready := errors.Join(u.failed...), true
		u.failed = nil
		for _, n := range u.nodes {
			have := len(u.done[n.Name])
			if _, ok := was[n.Name]; !ok {
				was[n.Name] = have
			}
			ready = ready && have >= was[n.Name]+more
		}
		u.mu.Unlock()
		if err != nil || ready {
			return err
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			return fmt.Errorf("the commands at some node do not come to their end: %w", context.Cause(ctx))
		}
	}
}

// Stop lets the users end what they do, and judges nothing.
func (u *Users) Stop() {
	u.end()
	u.work.Wait()
}

// End lets the users end what they do, and judges all of it: n is asked what there is.
func (u *Users) End(ctx context.Context, n *Node) (said string, err error) {
	u.Stop()
	err = errors.Join(append(u.failed, u.emptied(ctx, n))...)
	for _, r := range u.receivers {
		if !r.Runs() {
			err = errors.Join(err, r.Explain(errors.New("a consumer ended")))
		}
		r.Stop(ctx, syscall.SIGTERM) // its code is that of the signal
	}
	for _, t := range turns {
		err = errors.Join(err, oneByOne(filepath.Join(u.dir, t[0]), t[0] != "semaphore")) // whose fences name holders, and no more
	}
	written, werr := n.Peer(ctx, n.Build, "kv", "ls", u.name+"/", "-o", "json")
	handled, herr := os.ReadFile(u.handled())
	err = errors.Join(err, werr, herr)
	got := map[string][]string{}
	for item := range strings.Lines(string(handled)) {
		name, uerr := strconv.Unquote(strings.TrimSpace(item))
		if uerr != nil {
			name = strings.TrimSpace(item)
		}
		user, _, _ := strings.Cut(name, "-")
		got[user] = append(got[user], name)
	}
	for user, want := range u.done {
		for _, name := range want {
			if !strings.Contains(written, `"`+u.name+"/"+name+`"`) {
				err = errors.Join(err, fmt.Errorf("the write of %s is lost", name))
			}
		}
		if !slices.Equal(got[user], want) {
			err = errors.Join(err, fmt.Errorf("the queue gave %s, want %s", got[user], want))
		}
	}
	return fmt.Sprintf("%d rounds of commands", u.rounds), err
}

// emptied waits until all items are handled.
func (u *Users) emptied(ctx context.Context, n *Node) error {
	for end := time.Now().Add(patience); ; time.Sleep(100 * time.Millisecond) {
		left, err := n.Peer(ctx, n.Build, "queue", "len", u.name)
		if err != nil || strings.TrimSpace(left) == "0" {
			return err
		}
		if time.Now().After(end) {
			return fmt.Errorf("%s items stay in the queue", strings.TrimSpace(left))
		}
	}
}

// oneByOne demands that nobody began before the one before had ended, with fences that grow.
func oneByOne(file string, grow bool) error {
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	last := int64(0)
	for i, line := range lines {
		word, number, _ := strings.Cut(line, " ")
		fence, err := strconv.ParseInt(number, 10, 64)
		switch {
		case err != nil:
			return fmt.Errorf("%s: %w", file, err)
		case word != []string{"begin", "end"}[i%2], word == "end" && fence != last, word == "begin" && grow && fence <= last:
			return fmt.Errorf("%s had two at a time, or a fence that did not grow: %q", filepath.Base(file), lines[max(0, i-2):min(len(lines), i+2)])
		}
		last = fence
	}
	return nil
}
