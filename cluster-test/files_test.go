package clustertest

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/cluster-test/app"
	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/internal/web"
	"github.com/quorate/quorate/node"
)

var filesKills = flag.Int("files.kills", 5, "how often TestFiles kills a machine while it changes")

// A farm is daemons that share files. The first three vote.
type farm struct {
	*testing.T
	peer string
	dir  string
	all  []*rig.Daemon
}

func newFarm(t *testing.T, n int) *farm {
	f := &farm{T: t, peer: program(t, "peer")}
	site, _, err := rig.NewSite()
	f.ok(err)
	t.Cleanup(func() {
		for _, d := range f.all {
			if d.Runs() {
				d.Off()
			}
			if text, _ := os.ReadFile(d.Log()); t.Failed() {
				t.Logf("%s said:\n%s", d.Name, text[max(0, len(text)-3000):])
			}
		}
		site.End(false)
	})
	addrs, err := site.Loopback(n)
	f.ok(err)
	f.dir = site.Dir
	f.all, err = site.NewDaemons(filepath.Join(f.dir, "c"), "files", addrs, 3)
	f.ok(err)
	return f
}

func (f *farm) ok(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f *farm) start(ds ...*rig.Daemon) {
	f.Helper()
	for _, d := range ds {
		f.ok(d.Start(f.peer))
	}
	for _, d := range ds {
		f.ok(d.Ready(f.Context()))
	}
}

func (f *farm) on(d *rig.Daemon, args ...string) string {
	f.Helper()
	out, err := output(f.T, f.peer, slices.Insert(args, 1, "--socket", d.Socket())...)
	f.ok(err)
	return out
}

// build makes the directory of a version, with files of that size.
func (f *farm) build(version int64, size int) string {
	dir := filepath.Join(f.dir, fmt.Sprint("build-", version))
	f.ok(app.WriteTree(dir, version, size))
	return dir
}

func shelf(d *rig.Daemon) string {
	if d.Config["files"] != "" {
		return filepath.Join(d.Dir, "small", "x")
	}
	return filepath.Join(d.Data(), "files", "x")
}

// reads is the version that a reader finds on d. An error says that it has found half a directory.
func reads(d *rig.Daemon) (int64, error) {
	for {
		dir, err := filepath.EvalSymlinks(filepath.Join(shelf(d), "current"))
		if _, lerr := os.Lstat(filepath.Join(shelf(d), "current")); lerr != nil {
			return 0, lerr
		}
		if held, herr := os.Open(dir); err == nil && herr == nil {
			syscall.Flock(int(held.Fd()), syscall.LOCK_SH)
			locked, _ := held.Stat()
			if there, err := os.Stat(dir); err == nil && os.SameFile(locked, there) {
				defer held.Close()
				return app.ReadTree(dir)
			}
			held.Close()
		}
		// Two changes have come between the link and the lock, unless the link leads nowhere.
		if to, _ := os.Readlink(filepath.Join(shelf(d), "current")); to != "" {
			_, err := os.Stat(filepath.Join(shelf(d), to))
			if again, _ := os.Readlink(filepath.Join(shelf(d), "current")); err != nil && again == to {
				return 0, err
			}
		}
	}
}

func (f *farm) have(version int64, ds ...*rig.Daemon) {
	f.Helper()
	for _, d := range ds {
		eventually(f.T, func() (bool, string) {
			got, err := reads(d)
			return got == version && err == nil, fmt.Sprintf("%s has version %d (%v), want %d", d.Name, got, err, version)
		})
	}
}

// TestFiles is one story, since each cluster takes seconds to form.
func TestFiles(t *testing.T) {
	t.Parallel()
	f := newFarm(t, 4)
	n1, n2, n3, n4 := f.all[0], f.all[1], f.all[2], f.all[3]
	n1.Config["ttl"], n3.Config["ttl"] = "2s", "10m" // so that a put waits for n3 while that stands still
	f.start(n1, n2, n3)
	f.on(n1, "files", "put", "x", f.build(1, 1000), "--copies", "3")
	f.have(1, n1, n2, n3)

	t.Log("the source dies half way")
	second := f.build(2, 1<<20)
	n3.Signal(syscall.SIGSTOP)
	put := start(t, f.peer, "files", "put", "x", second, "--copies", "3", "--socket", n1.Socket())
	eventually(t, func() (bool, string) {
		lists, _ := filepath.Glob(filepath.Join(shelf(n2), "*.list"))
		return len(lists) > 1, "n2 does not begin to fetch; the put said: " + put.output()
	})
	f.ok(n1.Kill())
	n3.Signal(syscall.SIGCONT)
	if put.wait() == nil {
		t.Fatal("the put has succeeded")
	}
	f.ok(n2.Ready(t.Context()))
	f.have(1, n1, n2, n3)
	if out := f.on(n2, "files", "put", "x", second); !strings.Contains(out, "version 2:") {
		t.Fatalf("the next builder: %s", out)
	}
	f.have(2, n2, n3)

	t.Log("files are damaged on one machine, and a newcomer comes with the source dead")
	spoilt, _ := filepath.Glob(filepath.Join(shelf(n2), "current", "*", "part-*"))
	for _, file := range spoilt {
		was, err := os.Stat(file)
		f.ok(err)
		f.ok(errors.Join(os.Chmod(file, 0o644), os.WriteFile(file, make([]byte, was.Size()), 0), os.Chtimes(file, time.Time{}, was.ModTime())))
	}
	if _, err := reads(n2); err == nil {
		t.Fatal("the reader does not see the damage")
	}
	f.smallDisk(n4, 24<<20)
	f.start(n4)
	f.have(2, n4)
	// If the newcomer has not asked n2, this does: a machine notices rot when it sends.
	if r, err := (&http.Client{Transport: web.UnixTransport(n2.Socket())}).Get("http://localhost/v1/files/x/tar"); err == nil {
		io.Copy(io.Discard, r.Body)
		r.Body.Close()
	}
	f.have(2, n2)

	t.Log("a disk is full")
	f.on(n2, "files", "put", "x", f.build(3, 4<<20))
	f.have(3, n2, n3)
	eventually(t, func() (bool, string) {
		s, err := n4.Remote().Status(t.Context())
		out := f.on(n2, "files", "ls")
		return slices.ContainsFunc(s.Problems, func(p node.Problem) bool { return p.Code == "files-behind" }) && strings.Contains(out, "n4: not enough space"), fmt.Sprint(s.Problems, err, out)
	})
	f.have(2, n4)
	f.on(n4, "lock", "works", "--", "true")

	t.Log("a machine is killed while it changes")
	f.start(n1)
	f.have(3, n1)
	last := f.killWhileChanging(n1, n2, 4)
	f.have(last, f.all...)
}

// smallDisk gives d a disk for files with so much room. Without the right to mount one, files.space has to do.
func (f *farm) smallDisk(d *rig.Daemon, room int) {
	dir := filepath.Join(d.Dir, "small")
	f.ok(os.Mkdir(dir, 0o700))
	d.Config["files"] = fmt.Sprintf("{dir: %q}", dir)
	if _, err := output(f.T, "mount", "-t", "tmpfs", "-o", fmt.Sprint("size=", room/15*16), "none", dir); err != nil { // a sixteenth stays free
		d.Config["files"] = fmt.Sprintf("{dir: %q, space: %dB}", dir, room)
		return
	}
	f.Cleanup(func() { exec.Command("umount", "-l", dir).Run() })
}

// killWhileChanging kills victim again and again while source puts versions, and a reader reads all of each
// on the victim's disk. It returns the last version.
func (f *farm) killWhileChanging(victim, source *rig.Daemon, version int64) int64 {
	c, err := node.Dial(f.Context(), source.Socket())
	f.ok(err)
	defer c.Close(context.Background())
	ctx, stop := context.WithCancel(f.Context())
	var work sync.WaitGroup
	defer work.Wait()
	defer stop()
	work.Go(func() {
		for dir := filepath.Join(f.dir, "changing"); ; version++ {
			err := app.WriteTree(dir, version, 20_000)
			if err == nil {
				_, err = c.Files("x").Put(f.Context(), dir)
			}
			if err != nil {
				f.Errorf("put version %d: %v", version, err)
			}
			if err != nil || ctx.Err() != nil {
				return
			}
		}
	})
	read := 0
	work.Go(func() {
		for newest := int64(0); ctx.Err() == nil; read++ {
			got, err := reads(victim)
			if err != nil || got < newest {
				f.Errorf("after version %d a reader finds %d: %v", newest, got, err)
				return
			}
			newest = got
			time.Sleep(time.Millisecond)
		}
	})
	for range *filesKills {
		was, _ := os.Readlink(filepath.Join(shelf(victim), "current"))
		eventually(f.T, func() (bool, string) {
			now, _ := os.Readlink(filepath.Join(shelf(victim), "current"))
			return now != was || f.Failed(), victim.Name + " changes no more"
		})
		time.Sleep(rand.N(100 * time.Millisecond)) // to any moment of the next change
		f.ok(victim.Kill())
		f.ok(victim.Start(f.peer))
	}
	stop()
	work.Wait()
	f.Logf("%d kills, %d versions, %d reads", *filesKills, version, read)
	return version
}
