package clustertest

import (
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// clientsDir has the files that programs in other languages copy.
const clientsDir = "../examples/clients"

// A client is one of those files, in a program that notes its fence for as long as it holds a lock.
type client struct {
	file    string
	needs   string   // a program
	compile []string // if it must be compiled
	run     []string // URL SOCKET LOG follow
}

var clients = []client{
	{file: "hold.py", needs: "python3", run: []string{"python3", "worker.py"}},
	{file: "hold.mjs", needs: "node", run: []string{"node", "worker.mjs"}},
	{file: "Hold.java", needs: "javac", compile: []string{"javac", "Hold.java", "Worker.java"}, run: []string{"java", "-Xmx64m", "-XX:+UseSerialGC", "Worker"}},
}

// prepare puts the file and its program into dir, or skips the test.
func (c client) prepare(t *testing.T, dir string) {
	t.Helper()
	if _, err := exec.LookPath(c.needs); err != nil {
		t.Skipf("%s is not installed: examples/clients/%s is not tried", c.needs, c.file)
	}
	for _, from := range []string{clientsDir, "testdata/clients"} {
		if err := os.CopyFS(dir, os.DirFS(from)); err != nil {
			t.Fatal(err)
		}
	}
	if c.compile != nil {
		cmd := exec.Command(c.compile[0], c.compile[1:]...)
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
	}
}

func (c client) start(t *testing.T, dir string, args ...string) *child {
	t.Helper()
	cmd := exec.Command(c.run[0], append(c.run[1:len(c.run):len(c.run)], args...)...)
	cmd.Dir = dir
	return startCommand(t, cmd)
}

var heldFence = regexp.MustCompile(`(?m)^held (\d+)\n`)

// fence waits until the client holds the lock.
func (c *child) fence() int64 {
	c.t.Helper()
	var n int64
	eventually(c.t, func() (bool, string) {
		m := heldFence.FindStringSubmatch(c.output())
		if m != nil {
			n, _ = strconv.ParseInt(m[1], 10, 64)
		}
		return m != nil, "it does not hold the lock: " + c.output()
	})
	return n
}

// formerHolders returns how often somebody wrote after a later holder had begun to.
func formerHolders(t *testing.T, log string) (late int) {
	t.Helper()
	b, err := os.ReadFile(log)
	if err != nil {
		t.Fatal(err)
	}
	top := int64(0)
	for l := range strings.FieldsSeq(string(b)) {
		n, err := strconv.ParseInt(l, 10, 64)
		if err != nil {
			t.Fatalf("%s has %q", log, l)
		}
		if n < top {
			late++
		}
		top = max(top, n)
	}
	return late
}

// TestClients holds that the files for programs in other languages do what docs/http.md says, on
// three nodes of which one is killed, and then one is paused together with its programs.
func TestClients(t *testing.T) {
	t.Parallel()
	f := startFleet(t)
	f.allReady()
	type pair struct {
		client
		dir, log      string
		first, second *child
	}
	var all []*pair
	for _, c := range clients {
		dir := shortDir(t)
		t.Run(c.file, func(t *testing.T) {
			c.prepare(t, dir)
			all = append(all, &pair{client: c, dir: dir, log: filepath.Join(dir, "log")})
		})
	}
	begin := func(p *pair, node int) *child {
		return p.start(t, p.dir, "/v1/locks/"+p.file, f.nodes[node].socket, p.log)
	}
	for _, p := range all {
		p.first = begin(p, 0)
		p.first.fence()
		p.second = begin(p, 1)
	}
	var shell *child // waits at another node for the lock of a script whose node is killed
	if _, err := exec.LookPath("curl"); err == nil {
		script := func(node int) *child {
			cmd := exec.Command(clientsDir+"/hold.sh", "hold.sh", "sh", "-c", "echo runs; cat")
			cmd.Env = append(os.Environ(), "PEER_SOCKET="+f.nodes[node].socket)
			in, err := cmd.StdinPipe()
			if err != nil {
				t.Fatal(err)
			}
			c := startCommand(t, cmd)
			t.Cleanup(func() { in.Close() }) // ends cat
			return c
		}
		script(0).says("runs")
		shell = script(1)
		eventually(t, func() (bool, string) {
			out, err := f.nodes[1].peer("lock", "show", "hold.sh")
			return err == nil && strings.Contains(out, "1 waiting"), out
		})
	}
	f.nodes[0].must(f.dev("kill", 0))
	if shell != nil {
		shell.says("runs")
	}
	for _, p := range all {
		p.first.says("lost")
		if a, b := p.first.fence(), p.second.fence(); b <= a {
			t.Errorf("%s: fence %d after %d", p.file, b, a)
		}
		if n := formerHolders(t, p.log); n > 0 {
			t.Errorf("%s wrote %d times beside the next holder, when its node was killed", p.file, n)
		}
	}
	f.nodes[0].must(f.dev("restart", 0))
	f.allReady()

	for _, p := range all { // the program stops first, so that it has lines to read, and goes on first
		p.first = begin(p, 2)
		p.second.cmd.Process.Signal(syscall.SIGSTOP)
	}
	f.nodes[1].must(f.dev("pause", 1))
	for _, p := range all {
		p.first.fence()
		p.second.cmd.Process.Signal(syscall.SIGCONT)
	}
	for _, p := range all {
		p.second.says("lost")
		if n := formerHolders(t, p.log); n > 1 { // a pause may fall between the question and the step
			t.Errorf("%s wrote %d times beside the next holder, after a pause", p.file, n)
		}
	}
	f.nodes[1].must(f.dev("resume", 1))
	for _, p := range all {
		if err := os.WriteFile(p.log+".end", nil, 0o600); err != nil {
			t.Fatal(err)
		}
		p.first.says("done")
		eventually(t, func() (bool, string) { // the node gives it back when it sees the connection end
			out, err := f.nodes[0].peer("lock", "--try", p.file, "--", "true")
			return err == nil, out
		})
	}
}

// TestHoldSh: the script holds the lock while its command runs, and not when it is killed.
func TestHoldSh(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("curl"); err != nil {
		t.Skip("curl is not installed: examples/clients/hold.sh is not tried")
	}
	d := startDev(t)
	hold := func(cmd ...string) *exec.Cmd {
		c := exec.Command(clientsDir+"/hold.sh", append([]string{"x"}, cmd...)...)
		c.Env = append(os.Environ(), "PEER_SOCKET="+d.socket)
		return c
	}
	if out, err := hold("sh", "-c", "echo $0 works; exit 7", "it").CombinedOutput(); string(out) != "it works\n" || err == nil || err.Error() != "exit status 7" {
		t.Errorf("%s, %v", out, err)
	}
	first := startCommand(t, hold("sh", "-c", "echo runs; exec sleep 2"))
	first.says("runs")
	if _, err := d.peer("lock", "--try", "x", "--", "true"); err == nil {
		t.Error("the lock is free while the command runs")
	}
	if out, err := hold("echo", "second").CombinedOutput(); string(out) != "second\n" || err != nil {
		t.Errorf("%s, %v", out, err)
	}
	if err := first.wait(); err != nil {
		t.Error(err)
	}
	killed := startCommand(t, hold("sh", "-c", "echo runs; exec sleep 5"))
	killed.says("runs")
	killed.cmd.Process.Kill()
	d.must(d.peer("lock", "x", "--", "true"))

	bad := hold("true")
	bad.Args[1] = strings.Repeat("x", 256)
	if out, err := bad.CombinedOutput(); err == nil || !strings.Contains(string(out), "256 bytes long") {
		t.Errorf("a bad name: %s, %v", out, err)
	}
}

// A child that a program forks has the lock with it, as with flock, until both have gone.
func TestClientForks(t *testing.T) {
	t.Parallel()
	dir, d := shortDir(t), startDev(t)
	clients[0].prepare(t, dir)
	cmd := exec.Command("python3", "forks.py", d.socket)
	cmd.Dir = dir
	p := startCommand(t, cmd)
	p.says("child ")
	_, text, _ := strings.Cut(p.output(), "child ")
	var pid int
	fmt.Sscan(text, &pid)
	child, err := os.FindProcess(pid)
	if err != nil || pid == 0 {
		t.Fatalf("forks.py names no child: %v; it said:\n%s", err, p.output())
	}
	defer child.Kill()
	p.cmd.Process.Kill()
	time.Sleep(3 * time.Second) // longer than the node needs to notice the end of a connection
	if _, err := d.peer("lock", "--try", "forks", "--", "true"); err == nil {
		t.Error("the lock is free though the child has its connection")
	}
	child.Kill()
	d.must(d.peer("lock", "forks", "--", "true"))
}

// What is between the program and the node may hold its answer back. Then the program stops in time.
func TestClientBehindProxy(t *testing.T) {
	t.Parallel()
	c := clients[0]
	dir, d := shortDir(t), startDev(t)
	c.prepare(t, dir)
	l, err := net.Listen("unix", filepath.Join(dir, "proxy.sock"))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	var held atomic.Bool // the answer is held back
	go func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			node, err := net.Dial("unix", d.socket)
			if err != nil {
				client.Close()
				continue
			}
			go func() { io.Copy(node, client); node.Close() }()
			go func() {
				defer client.Close()
				for b := make([]byte, 4096); ; {
					n, err := node.Read(b)
					for held.Load() {
						time.Sleep(10 * time.Millisecond)
					}
					if n > 0 {
						client.Write(b[:n])
					}
					if err != nil {
						return
					}
				}
			}()
		}
	}()
	log := filepath.Join(dir, "log")
	p := c.start(t, dir, "/v1/locks/x", l.Addr().String(), log)
	p.fence()
	held.Store(true)
	p.says("lost")
	held.Store(false)
	p.wait()
	d.must(d.peer("lock", "x", "--", "true"))
}

// The loop of docs/http.md works on the items of a queue.
func TestItemsInPython(t *testing.T) {
	t.Parallel()
	dir, d := shortDir(t), startDev(t)
	clients[0].prepare(t, dir)
	page, err := os.ReadFile("../docs/http.md")
	if err != nil {
		t.Fatal(err)
	}
	_, loop, ok := strings.Cut(string(page), "```python\nfor line in ")
	loop, _, _ = strings.Cut(loop, "```")
	if !ok {
		t.Fatal("docs/http.md has no such loop")
	}
	cmd := exec.Command("python3", "-c", "import json\nfrom hold import Peer\ndef send(v): print('sent', v, flush=True)\nfor line in "+loop)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "PEER_SOCKET="+d.socket)
	p := startCommand(t, cmd)
	for _, v := range []string{"1", "2"} {
		d.must(d.peer("queue", "enqueue", "letters", v))
		p.says("sent " + v)
	}
	eventually(t, func() (bool, string) {
		out, err := d.peer("queue", "show", "letters", "-o", "json")
		return err == nil && strings.Contains(out, `"ready": 0`) && strings.Contains(out, `"taken": 0`), out
	})
	p.cmd.Process.Kill()
}
