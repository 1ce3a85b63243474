// Package files measures how a directory gets to all machines, beside rsync from one of them.
package files

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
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
	binary string
}

// Flags adds its flags.
func (b *Bench) Flags(f *flag.FlagSet) {
	f.IntVar(&b.size, "size", 1024, "of the directory, in `MiB`")
	f.StringVar(&b.memory, "memory", "/dev/shm", "a `directory` in memory, with room for ten times the size: all machines would share one disk")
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

// Run measures. It needs rsync.
func (b *Bench) Run(ctx context.Context, _ func(format string, args ...any)) (rows []figure.Row, err error) {
	r := &run{Bench: b, ctx: ctx, peer: b.binary}
	if r.site, _, err = rig.NewSite(); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, r.site.End(false), os.RemoveAll(r.dir)) }()
	if r.peer == "" {
		r.peer, err = r.site.Build(ctx, "peer", "github.com/quorate/quorate/cmd/peer")
		if err != nil {
			return nil, err
		}
	}
	if r.dir, err = os.MkdirTemp(r.memory, "files-"); err != nil {
		return nil, err
	}
	r.source = filepath.Join(r.dir, "source")
	if err := r.write(r.source, fileCount, r.size<<20/fileCount); err != nil {
		return nil, err
	}
	return r.three()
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
func (r *run) rsync(at netip.AddrPort, machines int) (time.Duration, error) {
	config := filepath.Join(r.dir, "rsyncd.conf")
	text := fmt.Sprintf("use chroot = no\nreverse lookup = no\nuid = %d\ngid = %d\n[source]\npath = %s\n", os.Getuid(), os.Getgid(), r.source)
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		return 0, err
	}
	server, err := r.site.Launch(rig.Launch{Mute: true, Log: filepath.Join(r.dir, "rsync.log"), Args: []string{"sh", "-c", `exec "$@" </dev/null`, "-",
		"rsync", "--daemon", "--no-detach", "--log-file", os.DevNull, "--config", config, "--address", at.Addr().String(), "--port", fmt.Sprint(at.Port())}})
	if err != nil {
		return 0, err
	}
	defer server.Off()
	fetch := func(args ...string) error {
		if out, err := exec.CommandContext(r.ctx, "rsync", args...).CombinedOutput(); err != nil {
			return fmt.Errorf("rsync: %w: %s", err, out)
		}
		return nil
	}
	for try := 0; fetch("rsync://"+at.String()) != nil && try < 100; try++ {
		time.Sleep(50 * time.Millisecond)
	}
	if err := os.Mkdir(filepath.Join(r.dir, "rsync"), 0o700); err != nil {
		return 0, err
	}
	began, errs := time.Now(), make([]error, machines)
	var all sync.WaitGroup
	for i := 1; i < machines; i++ {
		all.Go(func() {
			errs[i] = fetch("-a", "rsync://"+at.String()+"/source/", filepath.Join(r.dir, "rsync", fmt.Sprint(i)))
		})
	}
	all.Wait()
	return time.Since(began), errors.Join(append(errs, os.RemoveAll(filepath.Join(r.dir, "rsync")))...)
}

// three has a program with its node inside as the source, and two daemons.
func (r *run) three() (rows []figure.Row, err error) {
	addrs, err := r.site.Loopback(4)
	if err != nil {
		return nil, err
	}
	theirs, err := r.rsync(addrs[3], 3)
	if err != nil {
		return nil, err
	}
	all, err := r.site.NewDaemons(filepath.Join(r.dir, "c"), "files", addrs[:3], 3)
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
	before := processorTime(all[1:])
	ours, err := r.spread(n.Recipes(), "large", r.source, dataOf(all)...)
	if err != nil {
		return nil, err
	}
	used := processorTime(all[1:]) - before

	var changed []time.Duration
	for range 10 {
		if err := r.write(r.source, fileCount/100, r.size<<20/fileCount); err != nil {
			return nil, err
		}
		took, err := r.spread(n.Recipes(), "large", r.source, dataOf(all)...)
		if err != nil {
			return nil, err
		}
		changed = append(changed, took)
	}
	return []figure.Row{
		figure.NoSlower(fmt.Sprintf("%d MiB to 3 machines, with Put", r.size), ours.Seconds(), theirs.Seconds(), "s", 5, "of rsync"),
		figure.Print("processor time of all machines for that", used.Seconds(), "s"),
		figure.Print("1 % changed, from Put until all have it, p50", figure.Quantile(changed, 0.5).Seconds(), "s"),
	}, nil
}

// processorTime returns what this process and the daemons have used.
func processorTime(daemons []*rig.Daemon) time.Duration {
	sum := figure.OwnProcessorTime()
	for _, d := range daemons {
		used, _ := figure.ProcessorTime(d.Pid()) // a daemon that has exited fails the transfer
		sum += used
	}
	return sum
}
