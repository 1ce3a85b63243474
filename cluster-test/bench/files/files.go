// Package files measures how a directory gets to all machines, beside rsync from one of them.
package files

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

const fileCount = 1000

// Bench is the figures of files.
type Bench struct {
	size   int
	memory string
	only   string
	binary string
}

// Flags adds its flags.
func (b *Bench) Flags(f *flag.FlagSet) {
	f.IntVar(&b.size, "size", 1024, "of the directory, in `MiB`")
	f.StringVar(&b.memory, "memory", "/dev/shm", "a `directory` in memory, with room for ten times the size: all machines would share one disk")
	f.StringVar(&b.only, "only", "", "measure only this `part`: eight, three or locks")
	f.StringVar(&b.binary, "peer", "", "measure this `binary`, such as one with symbols for a profiler; if not set, peer is built")
}

// A run is one measurement on a site.
type run struct {
	*Bench
	ctx       context.Context
	site      *rig.Site
	peer, dir string
	source    string
}

// Run measures. The part with eight machines takes root, ip and tc; the comparisons take rsync.
func (b *Bench) Run(ctx context.Context, say func(format string, args ...any)) (rows []figure.Row, err error) {
	peer := []byte(b.binary)
	if b.binary == "" {
		if peer, err = exec.CommandContext(ctx, "go", "tool", "-n", "github.com/quorate/quorate/cmd/peer").Output(); err != nil {
			return nil, fmt.Errorf("build peer: %w", err)
		}
	}
	for _, part := range []struct {
		name    string
		measure func(*run) ([]figure.Row, error)
	}{{"three", (*run).three}, {"eight", (*run).eight}, {"locks", (*run).locks}} {
		if b.only != "" && b.only != part.name {
			continue
		}
		say("files: %s", part.name)
		r := &run{Bench: b, ctx: ctx, peer: strings.TrimSpace(string(peer))}
		got, perr := r.on(part.measure)
		rows, err = append(rows, got...), errors.Join(err, perr)
	}
	return rows, err
}

func (r *run) on(measure func(*run) ([]figure.Row, error)) (rows []figure.Row, err error) {
	if r.site, _, err = rig.NewSite(); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, r.site.End(false), os.RemoveAll(r.dir)) }()
	if r.dir, err = os.MkdirTemp(r.memory, "files-"); err != nil {
		return nil, err
	}
	r.source = filepath.Join(r.dir, "source")
	if err := r.write(r.source, fileCount, r.size<<20/fileCount); err != nil {
		return nil, err
	}
	return measure(r)
}

// write gives the first files of dir a new content.
func (r *run) write(dir string, files, size int) error {
	content, random := make([]byte, size), rand.NewChaCha8([32]byte(fmt.Appendf(nil, "%032d", rand.Int64())))
	for i := range files {
		random.Read(content)
		file := filepath.Join(dir, fmt.Sprint(i%10), fmt.Sprint(i))
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, content, 0o644)); err != nil {
			return err
		}
	}
	return nil
}

// daemons are a cluster below dir, of which the first three vote.
func (r *run) daemons(dir string, addrs []netip.AddrPort, on func(i int) []string) ([]*rig.Daemon, error) {
	all, err := r.site.NewDaemons(dir, "files", addrs, 3)
	if err != nil {
		return nil, err
	}
	for i, d := range all {
		if on != nil {
			d.Machine = on(i)
		}
		err = errors.Join(err, d.Start(r.peer))
	}
	for _, d := range all {
		if err == nil {
			err = d.Ready(r.ctx)
		}
	}
	return all, err
}

// spread returns how long it takes from a Put until the links of all these data directories name its version.
func (r *run) spread(c *recipes.Client, name, dir string, data ...string) (time.Duration, error) {
	began := time.Now()
	v, err := c.Files(name).Put(r.ctx, dir)
	for _, d := range data {
		err = errors.Join(err, r.await(d, name, v))
	}
	return time.Since(began), err
}

func (r *run) await(data, name string, v recipes.FilesVersion) error {
	for end := time.Now().Add(10 * time.Minute); v.Dir != ""; time.Sleep(2 * time.Millisecond) {
		if to, _ := os.Readlink(filepath.Join(data, "files", name, "current")); to == filepath.Base(v.Dir) {
			break
		}
		if r.ctx.Err() != nil || time.Now().After(end) {
			return fmt.Errorf("%s does not get version %d", data, v.Number)
		}
	}
	return nil
}

func dataOf(all []*rig.Daemon) (dirs []string) {
	for _, d := range all {
		dirs = append(dirs, d.Data())
	}
	return dirs
}

// rsync returns how long the other machines need to copy the source from the first one, all at once.
func (r *run) rsync(at netip.AddrPort, machines int, on func(i int) []string) (time.Duration, error) {
	config := filepath.Join(r.dir, "rsyncd.conf")
	text := fmt.Sprintf("use chroot = no\nreverse lookup = no\nuid = %d\ngid = %d\n[source]\npath = %s\n", os.Getuid(), os.Getgid(), r.source)
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		return 0, err
	}
	server, err := r.site.Launch(rig.Launch{Mute: true, Log: filepath.Join(r.dir, "rsync.log"), Args: append(on(0), "sh", "-c", `exec "$@" </dev/null`, "-",
		"rsync", "--daemon", "--no-detach", "--log-file", os.DevNull, "--config", config, "--address", at.Addr().String(), "--port", fmt.Sprint(at.Port()))})
	if err != nil {
		return 0, err
	}
	defer server.Off()
	fetch := func(i int, args ...string) error {
		args = slices.Concat(on(i), []string{"rsync"}, args)
		if out, err := exec.CommandContext(r.ctx, args[0], args[1:]...).CombinedOutput(); err != nil {
			return fmt.Errorf("rsync: %w: %s", err, out)
		}
		return nil
	}
	for try := 0; fetch(1, "rsync://"+at.String()) != nil && try < 100; try++ {
		time.Sleep(50 * time.Millisecond)
	}
	if err := os.Mkdir(filepath.Join(r.dir, "rsync"), 0o700); err != nil {
		return 0, err
	}
	began, errs := time.Now(), make([]error, machines)
	var all sync.WaitGroup
	for i := 1; i < machines; i++ {
		all.Go(func() {
			errs[i] = fetch(i, "-a", "rsync://"+at.String()+"/source/", filepath.Join(r.dir, "rsync", fmt.Sprint(i)))
		})
	}
	all.Wait()
	return time.Since(began), errors.Join(append(errs, os.RemoveAll(filepath.Join(r.dir, "rsync")))...)
}

// three has a program with its node inside as the source, and two daemons.
func (r *run) three() (rows []figure.Row, err error) {
	addrs, err := r.site.Loopback(6)
	if err != nil {
		return nil, err
	}
	theirs, err := r.rsync(addrs[5], 3, func(int) []string { return nil })
	if err != nil {
		return nil, err
	}
	all, err := r.site.NewDaemons(filepath.Join(r.dir, "c"), "files", addrs[:5], 3)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(all[1].Start(r.peer), all[2].Start(r.peer)); err != nil {
		return nil, err
	}
	n, err := node.Start(r.ctx, node.Config{Name: "n1", Cluster: "files", Join: rig.Join(addrs[:3]), Secret: node.SecretFile(all[0].Config["secret_file"]), BasePort: int(addrs[0].Port()), DataDir: all[0].Data()})
	if err != nil {
		return nil, err
	}
	defer n.Close()
	if err := errors.Join(all[1].Ready(r.ctx), all[2].Ready(r.ctx), n.Ready(r.ctx)); err != nil {
		return nil, err
	}
	busy := processorTime(os.Getpid(), all[1].Pid(), all[2].Pid())
	ours, err := r.spread(n.Recipes(), "large", r.source, dataOf(all[:3])...)
	if err != nil {
		return nil, err
	}
	rows = append(rows, figure.NoSlower(fmt.Sprintf("%d MiB to 3 machines, with Put", r.size), ours.Seconds(), theirs.Seconds(), "s", 1.2, "of rsync"), busy())

	dialled, err := node.Dial(r.ctx, n.Socket())
	if err != nil {
		return rows, err
	}
	defer dialled.Close(r.ctx)
	var changed [2][]time.Duration
	for i := range 10 {
		err := r.write(r.source, fileCount/100, r.size<<20/fileCount)
		took, perr := r.spread([]*recipes.Client{n.Recipes(), dialled}[i/5], "large", r.source, dataOf(all[:3])...)
		if err := errors.Join(err, perr); err != nil {
			return rows, err
		}
		changed[i/5] = append(changed[i/5], took)
	}
	rows = append(rows, figure.AtMost("1 % changed, from Put until all have it, p50", figure.Quantile(changed[0], 0.5).Seconds(), "s", 1, ""),
		figure.Print("the same over the socket, as peer files put", figure.Quantile(changed[1], 0.5).Seconds(), "s"))

	index := filepath.Join(r.dir, "index")
	if err := errors.Join(r.write(index, 12, 1_000_000), n.Files("large").Remove(r.ctx)); err != nil {
		return rows, err
	}
	builder, err := node.Dial(r.ctx, all[1].Socket())
	if err != nil {
		return rows, err
	}
	v, err := builder.Files("index").Put(r.ctx, index, recipes.PutOptions{Copies: 3})
	if err := errors.Join(err, builder.Close(r.ctx), all[1].Kill()); err != nil {
		return rows, err
	}
	time.Sleep(3 * time.Second) // for an election
	// The fourth machine first gets a copy of the store. The fifth is served by the others.
	for i, which := range []string{"a new machine with a copy of the store", "a new machine that is served"} {
		d, began := all[3+i], time.Now()
		if err := d.Start(r.peer); err != nil {
			return rows, err
		}
		for ; time.Since(began) < time.Minute; time.Sleep(2 * time.Millisecond) {
			if _, err := os.Stat(filepath.Join(d.Data(), "files", "index")); err == nil {
				break
			}
		}
		fetching := time.Now()
		if err := r.await(d.Data(), "index", v); err != nil {
			return rows, err
		}
		rows = append(rows, figure.AtMost(which+" has 12 MB, with the builder dead, from its start", time.Since(began).Seconds(), "s", 0.5, ""),
			figure.Print("of that, the transfer", time.Since(fetching).Seconds(), "s"))
		if err := d.Ready(r.ctx); err != nil {
			return rows, err
		}
	}
	return rows, nil
}

// processorTime returns a function that tells how much these processes have used since. With all machines
// on one computer, a transfer takes at least that, divided by its cores. It is 0 without Linux's /proc.
func processorTime(pids ...int) func() figure.Row {
	used := func() (seconds float64) {
		for _, pid := range pids {
			stat, _ := os.ReadFile(fmt.Sprint("/proc/", pid, "/stat"))
			if fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:])); len(fields) > 12 {
				user, _ := strconv.ParseFloat(fields[11], 64)
				system, _ := strconv.ParseFloat(fields[12], 64)
				seconds += (user + system) / 100
			}
		}
		return seconds
	}
	before := used()
	return func() figure.Row { return figure.Print("processor time of all machines for that", used()-before, "s") }
}

// eight has machines with networks of their own, of which each sends 1 Gbit/s at most.
func (r *run) eight() ([]figure.Row, error) {
	const machines = 8
	space := func(i int) string { return fmt.Sprint(r.site.Name(), "-files-", i) }
	on := func(i int) []string { return []string{"ip", "netns", "exec", space(i)} }
	hub := space(machines)
	steps := []string{"ip netns add " + hub, "ip -n " + hub + " link add hub type bridge", "ip -n " + hub + " link set hub up"}
	var addrs []netip.AddrPort
	for i := range machines {
		addrs = append(addrs, netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 97, 0, byte(i + 1)}), 4780))
		const limit = " root tbf rate 1gbit burst 512kb latency 20ms"
		own, end := space(i), fmt.Sprint("m", i)
		steps = append(steps, "ip netns add "+own, "ip -n "+own+" link add eth0 type veth peer name "+end+" netns "+hub,
			"ip -n "+hub+" link set "+end+" master hub up", "ip -n "+own+" addr add "+addrs[i].Addr().String()+"/24 dev eth0",
			"ip -n "+own+" link set eth0 up", "ip -n "+own+" link set lo up",
			"tc -n "+own+" qdisc add dev eth0"+limit, "tc -n "+hub+" qdisc add dev "+end+limit)
	}
	for _, step := range steps { // the site removes the networks, by their names
		args := strings.Fields(step)
		if out, err := exec.CommandContext(r.ctx, args[0], args[1:]...).CombinedOutput(); err != nil {
			return nil, fmt.Errorf("%s: %w: %s", step, err, out)
		}
	}
	theirs, err := r.rsync(netip.AddrPortFrom(addrs[0].Addr(), 8730), machines, on)
	if err != nil {
		return nil, err
	}
	all, err := r.daemons(filepath.Join(r.dir, "c"), addrs, on)
	if err != nil {
		return nil, err
	}
	c, err := node.Dial(r.ctx, all[0].Socket())
	if err != nil {
		return nil, err
	}
	defer c.Close(r.ctx)
	pids := []int{os.Getpid()}
	for _, d := range all {
		pids = append(pids, d.Pid())
	}
	busy := processorTime(pids...)
	ours, err := r.spread(c, "large", r.source, dataOf(all)...)
	if err != nil {
		return nil, err
	}
	return []figure.Row{figure.NoSlower(fmt.Sprintf("%d MiB to 8 machines with 1 Gbit/s each, with Put", r.size), ours.Seconds(), theirs.Seconds(), "s", 0.3, "of rsync"), busy()}, nil
}

// locks has three members on one real disk, and takes fifty locks a second.
func (r *run) locks() ([]figure.Row, error) {
	addrs, err := r.site.Loopback(3)
	if err != nil {
		return nil, err
	}
	all, err := r.daemons(filepath.Join(r.site.Dir, "c"), addrs, nil)
	if err != nil {
		return nil, err
	}
	source, err := node.Dial(r.ctx, all[0].Socket())
	if err != nil {
		return nil, err
	}
	defer source.Close(r.ctx)
	locker, err := node.Dial(r.ctx, all[1].Socket())
	if err != nil {
		return nil, err
	}
	defer locker.Close(r.ctx)
	p99 := func(during func() error) (float64, error) {
		done := make(chan error, 1)
		go func() { done <- during() }()
		var took []time.Duration
		for tick := time.Tick(20 * time.Millisecond); ; <-tick {
			began := time.Now()
			if err := locker.Mutex("x").Do(r.ctx, func(context.Context, *recipes.Held) error { return nil }); err != nil {
				return 0, errors.Join(err, <-done)
			}
			if took = append(took, time.Since(began)); len(done) > 0 {
				return figure.Milliseconds(figure.Quantile(took, 0.99)), <-done
			}
		}
	}
	var transfer time.Duration
	with, err := p99(func() (err error) { transfer, err = r.spread(source, "large", r.source, dataOf(all)...); return err })
	if err != nil {
		return nil, err
	}
	without, err := p99(func() error { time.Sleep(transfer); return nil })
	return []figure.Row{
		figure.NoSlower("a lock during a transfer, p99", with, without, "ms", 2, "of one without"),
		figure.Print("that transfer", transfer.Seconds(), "s"),
	}, err
}
