//go:build linux && amd64

package kernel

import (
	"crypto/sha256"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"runtime"
	"slices"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A process has one world, so all is one test.
func TestWorld(t *testing.T) {
	if !Overlaid {
		t.Skip("it needs the overlay: TestWithOverlay of package sim runs it")
	}
	dir, err := os.MkdirTemp("/dev/shm", "kernel")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	over := make(chan struct{})
	go Run(1, func(w *World) {
		a, b := w.Add("a", netip.MustParseAddr("10.0.0.1"), dir+"/a"), w.Add("b", netip.MustParseAddr("10.0.0.2"), dir+"/b")
		powerCuts(t, a)
		troubledDisk(t, a)
		failedSyncs(t, a)
		connections(t, w, a, b)
		deadKeys(t)
		cachedHashes(t)
		w.Halt(func() { close(over) })
	})
	<-over
}

func on(m *Machine, f func() error) error {
	m.Start(func() {})
	return m.Run(f)
}

func synced(path string, err error) error {
	f, oerr := os.Open(path)
	if err = errors.Join(err, oerr); err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// A file is replaced by a rename. A power cut may undo each step that was not synced, and no other.
func powerCuts(t *testing.T, m *Machine) {
	file, next := m.Disk.Dir+"/file", m.Disk.Dir+"/next"
	for syncs, want := range []int{3, 2, 1} { // outcomes: the old text, an empty file, the new text
		seen := map[string]bool{}
		for range 50 {
			err := on(m, func() error {
				err := errors.Join(synced(m.Disk.Dir, synced(file, os.WriteFile(file, []byte("old"), 0o600))), os.WriteFile(next, []byte("new"), 0o600))
				if syncs > 0 {
					err = synced(next, err)
				}
				if err = errors.Join(err, os.Rename(next, file)); syncs > 1 {
					err = synced(m.Disk.Dir, err)
				}
				return err
			})
			m.PowerCut()
			text, rerr := os.ReadFile(file)
			seen[string(text)] = true
			if err != nil || rerr != nil {
				t.Error(err, rerr)
			}
		}
		if len(seen) != want || !seen["new"] || seen[""] != (syncs == 0) {
			t.Errorf("after %d syncs: %v", syncs, seen)
		}
	}
}

func troubledDisk(t *testing.T, m *Machine) {
	file := m.Disk.Dir + "/large"
	write := func() error { return synced(file, os.WriteFile(file, make([]byte, 3*block), 0o600)) }
	image, free := m.Disk.Image(), m.Disk.Fill(2*block)
	if err := on(m, write); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("on a full disk: %v", err)
	}
	free()
	m.Disk.FailSyncs = true
	if err := on(m, write); !errors.Is(err, syscall.EIO) {
		t.Errorf("with failing syncs: %v", err)
	}
	m.Disk.FailSyncs = false
	m.PowerCut()
	m.Disk.Replace(image)
	if _, err := os.Stat(file); err == nil || m.Disk.Free() != diskSize-block {
		t.Errorf("after it was set back, %d bytes are used: %v", diskSize-m.Disk.Free(), err)
	}
}

// The cache may show a write whose sync has failed, although no later sync makes it last. It does not once it is dropped.
func failedSyncs(t *testing.T, m *Machine) {
	file := m.Disk.Dir + "/failed"
	for _, drop := range []bool{false, true} {
		deceived := false
		for range 50 {
			var shown []byte
			m.Disk.FailSyncs = true
			err := on(m, func() error {
				synced(file, os.WriteFile(file, []byte("new"), 0o600))
				m.Disk.FailSyncs = false
				f, _ := os.Open(file)
				defer f.Close()
				if drop {
					unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
				}
				shown, _ = io.ReadAll(f)
				return f.Sync()
			})
			m.PowerCut()
			kept, rerr := os.ReadFile(file)
			deceived = deceived || string(kept) != string(shown)
			if err != nil || rerr != nil {
				t.Error(err, rerr)
			}
		}
		if deceived == drop {
			t.Errorf("the cache was dropped: %t; it showed what the disk lacked: %t", drop, deceived)
		}
	}
}

// A cut delays data, a panic closes the connection, and a power cut does not.
func connections(t *testing.T, w *World, a, b *Machine) {
	serve := func() *Process {
		p := b.Start(func() {
			l, _ := net.Listen("tcp", ":7")
			c, _ := l.Accept()
			io.CopyN(c, c, 2)
			panic("enough")
		})
		time.Sleep(time.Second)
		return p
	}
	echo := func(between func()) (err error) {
		return on(a, func() error {
			c, err := net.Dial("tcp", "10.0.0.2:7")
			if err != nil {
				return err
			}
			between()
			c.SetDeadline(time.Now().Add(time.Minute))
			c.Write([]byte("hi"))
			if text, err := io.ReadAll(c); string(text) != "hi" {
				return errors.Join(err, errors.New("no echo"))
			}
			return nil
		})
	}
	server, began := serve(), w.Now()
	err := echo(func() {
		time.AfterFunc(5*time.Second, w.Impair(Link{Cut: true}, func(from, _ *Machine) bool { return from == a }))
	})
	if took := w.Now() - began; err != nil || took < 5*time.Second || server.Crash != "panic: enough" {
		t.Errorf("across a cut: %v after %v; the server: %q", err, took, server.Crash)
	}
	if err := echo(nil); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("without a server: %v", err)
	}
	serve()
	if err := echo(b.PowerCut); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("after a power cut: %v", err)
	}
}

// A map may be asked for the address of an object that the collector is just freeing.
func deadKeys(t *testing.T) {
	keys := map[uintptr]bool{}
	for i := range uintptr(100) { // a small map does not hash
		keys[i] = true
	}
	for range 20 {
		var dead []uintptr
		for i := range 64 {
			dead = append(dead, uintptr(unsafe.Pointer(&make([]byte, 1<<16+i)[0])))
		}
		for before := collections(); collections() == before; {
			garbage = make([]byte, 1<<10)
		}
		if slices.ContainsFunc(dead, func(address uintptr) bool { return keys[address] }) {
			t.Error("the map has a key that nobody put")
		}
		runtime.GC()
	}
}

var garbage []byte

func collections() uint32 {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.NumGC
}

// The overlay's cache gives the same hashes as short writes, which bypass it.
func cachedHashes(t *testing.T) {
	data := make([]byte, 200<<10)
	for _, flipped := range []int{0, 0, 0, 70 << 10, 70 << 10, 150 << 10} {
		data[flipped] ^= 1
		want := sha256.New()
		for at := 0; at < len(data); at += 1 << 10 {
			want.Write(data[at:][:1<<10])
		}
		if sha256.Sum256(data) != [sha256.Size]byte(want.Sum(nil)) {
			t.Errorf("a wrong hash after a bit of byte %d has flipped", flipped)
		}
	}
}
