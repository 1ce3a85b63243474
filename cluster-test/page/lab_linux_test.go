package page

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// A lab is a switch with boxes that run examples/admin-page. The switch and each box have a network
// namespace of their own, so a broadcast reaches the boxes and nothing else.
type lab struct {
	t       *testing.T
	browser *tab // nil without one
	program string
	dir     string
	hub     string // the namespace of the switch
	boxes   []*box
	read    map[string]bool // the texts of the pages that were seen
}

var labs atomic.Int64

func newLab(t *testing.T, program string) *lab {
	dir, err := os.MkdirTemp("", "q") // a socket's path has at most 107 bytes
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	l := &lab{t: t, read: map[string]bool{}, program: program, dir: dir, hub: fmt.Sprintf("qpage-%d-%d", os.Getpid(), labs.Add(1))}
	l.namespace(l.hub)
	l.ip(l.hub, "link add switch type bridge", "link set switch up")
	return l
}

func (l *lab) namespace(name string) {
	l.t.Helper()
	if out, err := exec.Command("ip", "netns", "add", name).CombinedOutput(); err != nil {
		l.t.Skipf("no network namespace can be made here: %v: %s", err, out)
	}
	l.t.Cleanup(func() { exec.Command("ip", "netns", "delete", name).Run() })
}

// ip runs commands of that tool in a namespace.
func (l *lab) ip(space string, commands ...string) {
	l.t.Helper()
	cmd := exec.Command("ip", "-n", space, "-batch", "-")
	cmd.Stdin = strings.NewReader(strings.Join(commands, "\n") + "\n")
	if out, err := cmd.CombinedOutput(); err != nil {
		l.t.Fatalf("ip %q: %v: %s", commands, err, out)
	}
}

// A box is one machine. The browser reaches its page also while its cable is pulled, as a person does who
// stands beside it.
type box struct {
	*lab
	name   string
	space  string
	port   string // of the switch
	addr   string
	data   string
	url    string
	cmd    *exec.Cmd
	screen screen
	page   shown // what the screen shows
}

// add switches on a new box. Without a name it is called box1, box2, ….
func (l *lab) add(name ...string) *box {
	l.t.Helper()
	i := len(l.boxes) + 1
	b := &box{lab: l, name: append(name, fmt.Sprint("box", i))[0], space: fmt.Sprint(l.hub, "-", i), port: fmt.Sprint("port", i),
		data: filepath.Join(l.dir, fmt.Sprint(i))}
	l.boxes = append(l.boxes, b)
	l.namespace(b.space)
	l.ip(l.hub, "link add "+b.port+" type veth peer name eth0 netns "+b.space, "link set "+b.port+" master switch up")
	l.ip(b.space, "link set lo up", "link set eth0 up")
	b.move(fmt.Sprint("10.96.0.", i))
	b.forward()
	b.screen = (&forms{t: l.t})
	if l.browser != nil {
		b.screen = newPhone(l)
	}
	l.t.Cleanup(func() {
		b.off()
		if text, _ := os.ReadFile(b.data + ".log"); *pictures != "" {
			os.WriteFile(filepath.Join(*pictures, fmt.Sprint(filepath.Base(l.t.Name()), "-box", i, ".log")), text, 0o644)
		} else if l.t.Failed() {
			l.t.Logf("the log of %s ends:\n%s", b.name, text[max(0, len(text)-6000):])
		}
	})
	b.on()
	return b
}

// on starts the program, and waits for its page.
func (b *box) on() {
	b.t.Helper()
	log, err := os.OpenFile(b.data+".log", os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		b.t.Fatal(err)
	}
	defer log.Close()
	b.cmd = exec.Command("ip", "netns", "exec", b.space, b.program, "-listen", pageAddr, "-name", b.name, b.data)
	b.cmd.Stdout, b.cmd.Stderr, b.cmd.Env = log, log, []string{"PATH=" + os.Getenv("PATH")}
	b.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	b.plug()
	if err := b.cmd.Start(); err != nil {
		b.t.Fatal(err)
	}
	b.until("the page of "+b.name, func() bool {
		c, err := b.dial()
		return err == nil && c.Close() == nil
	})
}

// off cuts the power. A machine without power does not even refuse a connection, so its cable goes too.
func (b *box) off() {
	if b.cmd != nil {
		b.unplug()
		b.cmd.Process.Kill()
		b.cmd.Wait()
		b.cmd = nil
	}
}

func (b *box) unplug() { b.ip(b.hub, "link set "+b.port+" nomaster") }
func (b *box) plug()   { b.ip(b.hub, "link set "+b.port+" master switch") }

// move gives the box another address, as DHCP does.
func (b *box) move(addr string) {
	b.addr = addr
	b.ip(b.space, "addr flush dev eth0 scope global", "addr add "+addr+"/24 brd + dev eth0")
}

// reimage gives the box an empty disk.
func (b *box) reimage() {
	b.off()
	if err := os.RemoveAll(b.data); err != nil {
		b.t.Fatal(err)
	}
	b.on()
}

const pageAddr = "127.0.0.1:8080" // in the namespace of a box

// forward opens a port on the test's loopback that leads to the page.
func (b *box) forward() {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.t.Fatal(err)
	}
	b.url = "http://" + l.Addr().String()
	var wg sync.WaitGroup
	ctx, cancel := context.WithCancel(context.Background())
	b.t.Cleanup(func() { cancel(); l.Close(); wg.Wait() })
	wg.Go(func() {
		for {
			browser, err := l.Accept()
			if err != nil {
				return
			}
			page, err := b.dial()
			if err != nil {
				browser.Close()
				continue
			}
			end := func() { browser.Close(); page.Close() }
			context.AfterFunc(ctx, end)
			wg.Go(func() { io.Copy(page, browser); end() })
			wg.Go(func() { io.Copy(browser, page); end() })
		}
	})
}

// dial connects to the page from inside the box's namespace.
func (b *box) dial() (c net.Conn, err error) {
	space, err := os.Open("/run/netns/" + b.space)
	if err != nil {
		return nil, err
	}
	defer space.Close()
	var wg sync.WaitGroup
	wg.Go(func() {
		runtime.LockOSThread()
		var home *os.File
		if home, err = os.Open("/proc/thread-self/ns/net"); err != nil {
			return
		}
		defer home.Close()
		if err = unix.Setns(int(space.Fd()), unix.CLONE_NEWNET); err != nil {
			return
		}
		c, err = net.Dial("tcp", pageAddr)
		if unix.Setns(int(home.Fd()), unix.CLONE_NEWNET) == nil { // a thread that ends takes the processes along that it has started
			runtime.UnlockOSThread()
		}
	})
	wg.Wait()
	return c, err
}

func (l *lab) until(what string, done func() bool) {
	l.t.Helper()
	for end := time.Now().Add(patience); !done(); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(end) {
			l.t.Fatalf("waited in vain for %s", what)
		}
	}
}
