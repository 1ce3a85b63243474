package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/quorate/quorate/cluster-test/app"
	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/report"
	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/node"
	quorate "github.com/quorate/quorate/recipes"
)

// restoresName is that of the command, also where a canary names it.
const restoresName = "restores"

// restoreTTL is that of the holder: much longer than a restore takes that does not wait for it.
const restoreTTL = 15 * time.Second

// restoreWays are how a node alone is set back to a snapshot, right after it has given out a lock.
var restoreWays = []struct {
	kind        string
	kill, reset bool
}{
	{"kill and restore", true, false},
	{"kill, reset and restore", true, true},
	{"restore while it runs", false, false},
}

// runRestores sets a node back to a snapshot while somebody holds a lock that the snapshot does not
// know. The next holder must not have it before the first has lost it.
func runRestores(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet(restoresName, flag.ExitOnError)
	times := flags.Int("times", 2*len(restoreWays), "how many restores there are")
	dir := reportFlag(flags)
	all := flags.Bool("keep", false, "put histories and logs there although nothing is found")
	flags.Parse(args)
	site, err := newSite()
	if err != nil {
		return err
	}
	began := time.Now()
	h, err := restores(ctx, site, *times)
	v := judge.Locks(h)
	v.Missing = nil // no holder writes late
	runs := []report.Run{{Name: restoresName, History: h, Took: time.Since(began), Parts: []report.Part{{Recipe: "lock", Verdict: v, Void: judge.Void(h, v, nil, 2**times)}}}}
	r := &report.Report{Settings: report.Settings{Command: restoresName}, Commit: report.Commit(), Hardware: report.Hardware()}
	r.Sum(runs)
	err = errors.Join(err, report.Print(os.Stdout, r, runs), verdict(r))
	return errors.Join(err, save(r, runs, *dir, *all || err != nil, site), site.End(false))
}

// A restoring is a node alone, and the history of those who use it.
type restoring struct {
	*rig.Daemon
	site *rig.Site
	self string // this program, which is peer too
	rec  *history.Recorder
}

func restores(ctx context.Context, site *rig.Site, times int) (_ []history.Op, err error) {
	r, histories := &restoring{site: site}, filepath.Join(site.Dir, "c", "histories")
	if r.self, err = os.Executable(); err != nil {
		return nil, err
	}
	if r.Daemon, err = site.NewDaemon("n1", filepath.Join(site.Dir, "c", "n1")); err != nil {
		return nil, err
	}
	if err := os.Mkdir(histories, 0o700); err != nil {
		return nil, err
	}
	if r.rec, err = history.Create(histories, "n1.1"); err != nil {
		return nil, err
	}
	err = r.up(ctx, 0)
	for i := 0; i < times && err == nil; i++ {
		err = r.once(ctx, i)
	}
	r.Off()
	h, rerr := history.Read(histories)
	return h, errors.Join(err, rerr, r.rec.Close())
}

// up starts the node on sockets that it never had: a holder of before hears nothing of the restore,
// like one that is slow to connect again.
func (r *restoring) up(ctx context.Context, life int) error {
	r.Config["socket"] = filepath.Join(r.Dir, fmt.Sprint("run", life), "peer.sock")
	if err := r.Start(r.self, app.PeerArg); err != nil {
		return err
	}
	return r.Ready(ctx)
}

// peer runs a command to its end.
func (r *restoring) peer(ctx context.Context, args ...string) error {
	p, err := r.site.Launch(rig.Launch{Args: append([]string{r.self, app.PeerArg}, args...), Log: r.Log(), Mute: true})
	if err != nil {
		return err
	}
	return p.Wait(ctx)
}

func (r *restoring) once(ctx context.Context, i int) error {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	var holders sync.WaitGroup
	defer holders.Wait()
	defer cancel()
	way, file := restoreWays[i%len(restoreWays)], filepath.Join(r.Dir, fmt.Sprint("snapshot", i))
	fmt.Println(way.kind)
	if err := r.peer(ctx, "snapshot", "save", file, "--socket", r.Socket()); err != nil {
		return err
	}
	// With other items in a queue, a running node too must replace its data.
	if err := r.peer(ctx, "queue", "enqueue", "jobs", "1", "--socket", r.Socket()); err != nil {
		return err
	}
	first, end, err := r.lock(ctx, 0)
	if err != nil {
		return err
	}
	defer end()
	o := r.rec.Call(history.Op{Kind: judge.Fault, Name: "n1.1", Item: way.kind, Result: history.OK})
	where := []string{"--socket", r.Socket()}
	if way.kill { // at once: the lock is in the log, and not in the database yet
		err, where = r.Kill(), []string{"--data-dir", r.Data()}
	}
	holders.Go(func() {
		for r.look(0, first) && sleep(ctx, 20*time.Millisecond) == nil {
		}
	})
	if way.reset && err == nil {
		err = r.peer(ctx, "reset", "--data-dir", r.Data())
	}
	if err == nil {
		err = r.peer(ctx, append([]string{"snapshot", "restore", file}, where...)...)
	}
	if way.kill && err == nil {
		err = r.up(ctx, i+1)
	}
	if r.rec.Return(o); err != nil {
		return err
	}
	next, endNext, err := r.lock(ctx, 1)
	if err != nil {
		return err
	}
	defer endNext()
	r.look(0, first)
	return next.Release(ctx)
}

// lock takes the lock as a new client of the node, which end closes.
func (r *restoring) lock(ctx context.Context, client int) (h *quorate.Held, end func(), err error) {
	c, err := node.Dial(ctx, r.Socket())
	if err != nil {
		return nil, nil, err
	}
	end = func() {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		c.Close(ctx) // its node may be gone
	}
	o := history.Op{Client: client, Kind: judge.Acquire, Name: "job", Call: history.Now(), Result: history.OK}
	if h, err = c.Mutex(o.Name, quorate.LockOptions{TTL: restoreTTL}).Lock(ctx); err != nil {
		end()
		return nil, nil, err
	}
	o.Fence = h.Fence()
	r.rec.For("lock").Note(o)
	return h, end, nil
}

// look records whether a holder takes itself for one.
func (r *restoring) look(client int, h *quorate.Held) bool {
	o := history.Op{Client: client, Kind: judge.Look, Name: "job", Fence: h.Fence(), Call: history.Now(), Result: history.No}
	if h.Valid() {
		o.Result = history.OK
	}
	r.rec.For("lock").Note(o)
	return o.Result == history.OK
}
