package main

import (
	"archive/zip"
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// An outcome is what a command does to its destination.
type outcome string

const (
	refused  outcome = "refused"  // it fails, and nothing has changed
	replaced outcome = "replaced" // the path is a new regular file
	followed outcome = "followed" // the path is still a link, to a new file
	inPlace  outcome = "in place" // the path leads to the same file as before
)

const (
	ordinaryUser = 2001
	outputName   = "ca.pem" // the first file of app cert, which takes a directory
	oldContent   = "old"
)

// outputKinds are the commands that write a file, in the order of the columns of destinations.
var outputKinds = []struct {
	name, args string
	isComplete func(content []byte, path string) bool
}{
	{"snapshot", "snapshot save FILE", func(_ []byte, path string) bool { _, err := node.CheckSnapshot(path); return err == nil }},
	{"certificate", "app cert shop DIR", func(b []byte, _ string) bool { return bytes.HasSuffix(b, []byte("END CERTIFICATE-----\n")) }},
	{"report", "report --file FILE", func(b []byte, _ string) bool {
		_, err := zip.NewReader(bytes.NewReader(b), int64(len(b)))
		return err == nil
	}},
	{"setting", "setting watch conf --file FILE -- echo written", func(b []byte, _ string) bool { return string(b) == "new" }},
	{"setting 0400", "setting watch conf --file FILE --mode 0400 -- echo written", func(b []byte, _ string) bool { return string(b) == "new" }},
}

var destinations = []struct {
	name       string
	prepare    func(*destination)
	root, user []outcome // user is nil if it equals root
}{
	{"new", func(*destination) {}, []outcome{replaced, replaced, replaced, replaced, replaced}, nil},
	{"existing", func(d *destination) { d.create(d.path) }, []outcome{replaced, replaced, replaced, replaced, replaced}, nil},
	{"link", func(d *destination) { d.link(d.create(d.other)) }, []outcome{replaced, replaced, refused, followed, followed}, nil},
	{"dangling link", func(d *destination) { d.link(d.other) }, []outcome{replaced, replaced, refused, followed, followed}, nil},
	{"magic link", (*destination).linkToOpenFile, []outcome{refused, refused, refused, inPlace, inPlace}, nil},
	{"other namespace", (*destination).moveToNamespace, []outcome{replaced, replaced, replaced, replaced, replaced}, nil},
	{"mounted", (*destination).mount, []outcome{refused, refused, refused, inPlace, inPlace}, nil},
	{"mounted with ACL", (*destination).mountWithACL, []outcome{refused, refused, refused, inPlace, inPlace}, nil},
	{"mounted in other namespace", func(d *destination) { d.mountTemp("tmpfs"); d.mount(); d.handOverMounts() },
		[]outcome{refused, refused, refused, inPlace, inPlace}, nil},
	{"FIFO", func(d *destination) { d.check(unix.Mkfifo(d.path, 0o666)) }, []outcome{refused, refused, refused, refused, refused}, nil},
	{"read-only file", func(d *destination) { d.check(os.Chmod(d.create(d.path), 0o400)) },
		[]outcome{replaced, replaced, replaced, replaced, replaced}, nil},
	{"read-only directory", func(d *destination) { d.create(d.path); d.check(os.Chmod(d.dir, 0o555)) },
		[]outcome{replaced, replaced, replaced, replaced, replaced}, []outcome{refused, refused, refused, inPlace, inPlace}},
	{"read-only file system", func(d *destination) {
		d.mountTemp("tmpfs")
		d.create(d.path)
		d.check(unix.Mount("", d.dir, "", unix.MS_REMOUNT|unix.MS_RDONLY, ""))
	}, []outcome{refused, refused, refused, refused, refused}, nil},
}

// TestOutputFiles writes each kind of output to each kind of destination, as root and as an ordinary user.
func TestOutputFiles(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	if !asRootInOwnMounts(t) {
		return
	}
	site := newDestination(t, ordinaryUser)
	site.check(os.Setenv("PEER_SOCKET", filepath.Join(site.dir, "peer.sock"))) // this process runs no other test
	site.startNode()
	for _, row := range destinations {
		for user, want := range map[int][]outcome{0: row.root, ordinaryUser: row.user} {
			if want == nil {
				want = row.root
			}
			for i, kind := range outputKinds {
				t.Run(fmt.Sprintf("%s/%s/user %d", row.name, kind.name, user), func(t *testing.T) {
					d := newDestination(t, user)
					row.prepare(d)
					got, output := d.write(kind.args)
					if got != want[i] {
						t.Fatalf("%s, want %s: %s", got, want[i], output)
					}
					if got == refused {
						return
					}
					content, err := os.ReadFile(d.path)
					if err != nil || !kind.isComplete(content, d.path) {
						t.Fatalf("the path yields %.20q, %v", content, err)
					}
					if fi, _ := os.Stat(d.path); strings.Contains(kind.args, "0400") && fi.Mode().Perm() != 0o400 {
						t.Errorf("the mode is %v", fi.Mode())
					}
				})
			}
		}
	}
}

// asRootInOwnMounts is testenv.InOwnMounts without a user namespace, which would have no second user.
func asRootInOwnMounts(t *testing.T) bool {
	const inside = "QUORATE_TEST_OUTPUT"
	if os.Getenv(inside) != "" {
		return true
	}
	if err := exec.Command("unshare", "--mount", "setpriv", fmt.Sprint("--reuid=", ordinaryUser), "true").Run(); err != nil {
		t.Skipf("it needs root, and mounts of its own: %v", err)
	}
	c := exec.Command("unshare", "--mount", os.Args[0], "-test.run=^"+t.Name()+"$")
	c.Env = append(os.Environ(), inside+"=1")
	if out, err := c.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
	return false
}

// A destination is a path in a new directory of one user.
type destination struct {
	t         *testing.T
	user      int
	dir, path string
	other     string     // a name outside dir
	open      []*os.File // that the command inherits
}

func newDestination(t *testing.T, user int) *destination {
	top := testenv.ShortDir(t)
	d := &destination{t: t, user: user, dir: top + "/d", path: top + "/d/" + outputName, other: top + "/other"}
	d.check(os.Mkdir(d.dir, 0o755), os.Chown(top, user, user), os.Chown(d.dir, user, user))
	return d
}

func (d *destination) check(errs ...error) {
	d.t.Helper()
	if err := errors.Join(errs...); err != nil {
		d.t.Fatal(err)
	}
}

func (d *destination) create(path string) string {
	d.check(os.WriteFile(path, []byte(oldContent), 0o600), os.Chown(path, d.user, d.user))
	return path
}

func (d *destination) link(target string) {
	d.check(os.Symlink(target, d.path), os.Lchown(d.path, d.user, d.user))
}

// linkToOpenFile makes a link like /dev/stdout. Both the test and the command have the file under one number.
func (d *destination) linkToOpenFile() {
	f, err := os.OpenFile(d.create(d.other), os.O_WRONLY, 0)
	d.check(err)
	d.t.Cleanup(func() { f.Close() })
	d.open = append(make([]*os.File, f.Fd()-3), f)
	d.link(fmt.Sprint("/proc/self/fd/", f.Fd()))
}

func (d *destination) mountTemp(fileSystem string) {
	dir := d.dir
	d.check(unix.Mount("none", dir, fileSystem, 0, ""), os.Chown(dir, d.user, d.user), os.Chmod(dir, 0o755))
	d.t.Cleanup(func() { unix.Unmount(dir, unix.MNT_DETACH) })
}

func (d *destination) mount() {
	path := d.create(d.path)
	d.check(unix.Mount(d.create(d.other), path, "", unix.MS_BIND, ""))
	d.t.Cleanup(func() { unix.Unmount(path, unix.MNT_DETACH) })
}

// mountWithACL mounts a file with an ACL into a directory that cannot hold one.
func (d *destination) mountWithACL() {
	const none = math.MaxUint32
	d.mountTemp("ramfs")
	d.mount()
	acl, err := binary.Append(nil, binary.LittleEndian, // the version; then tag, permissions and ID of each entry
		[]uint32{2, 0x01 | 6<<16, none, 0x02 | 4<<16, 2002, 0x04, none, 0x10 | 4<<16, none, 0x20, none})
	d.check(err)
	if err := unix.Setxattr(d.other, "system.posix_acl_access", acl, 0); err != nil {
		d.t.Skip(err)
	}
}

func (d *destination) moveToNamespace() {
	d.mountTemp("tmpfs")
	d.handOverMounts()
}

// handOverMounts leaves the mounts on dir to another process, and reaches them through its /proc/PID/root.
func (d *destination) handOverMounts() {
	c := exec.Command("sleep", "600")
	c.SysProcAttr = d.credentials()
	c.SysProcAttr.Unshareflags = unix.CLONE_NEWNS
	d.start(c)
	d.check(unix.Unmount(d.dir, unix.MNT_DETACH))
	root := fmt.Sprintf("/proc/%d/root", c.Process.Pid)
	d.dir, d.path = root+d.dir, root+d.path
}

func (d *destination) credentials() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uint32(d.user), Gid: uint32(d.user)}}
}

// start runs c until the test ends.
func (d *destination) start(c *exec.Cmd) {
	d.check(c.Start())
	d.t.Cleanup(func() {
		c.Process.Kill()
		c.Wait()
	})
}

// peer returns a command of the destination's user, who may be unable to enter the directory of the test binary.
func (d *destination) peer(args ...string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(context.Background(), 5*testTimeout)
	d.t.Cleanup(cancel)
	c := exec.CommandContext(ctx, "/proc/self/exe", args...)
	c.Args[0], c.Dir, c.SysProcAttr, c.ExtraFiles = "peer", filepath.Dir(d.other), d.credentials(), d.open
	return c
}

// startNode starts a node with an application and a setting.
func (d *destination) startNode() {
	config := fmt.Sprintf("data_dir: %s\nsocket: %[1]s/peer.sock\napps: {shop: {}}\n", d.dir)
	d.check(os.WriteFile(d.create(d.other), []byte(config), 0))
	daemon := d.peer("run", "--config", d.other)
	daemon.Stderr = os.Stderr
	d.start(daemon)
	for _, args := range []string{"wait-ready --quorum --timeout 90s", "setting set conf new --timeout 90s"} {
		if out, err := d.peer(strings.Fields(args)...).CombinedOutput(); err != nil {
			d.t.Fatalf("%s: %v: %s", args, err, out)
		}
	}
}

// run returns whether the command has succeeded. It stops setting watch after the first attempt.
func (d *destination) run(args string) (ok bool, output string) {
	c := d.peer(strings.Fields(strings.NewReplacer("FILE", d.path, "DIR", d.dir).Replace(args))...)
	pipe, err := c.StdoutPipe()
	c.Stderr = c.Stdout
	d.check(err, c.Start())
	for lines := bufio.NewScanner(pipe); lines.Scan(); {
		output += lines.Text() + "\n"
		if written := lines.Text() == "written"; written || strings.Contains(lines.Text(), "will be retried") {
			ok = written
			c.Process.Signal(syscall.SIGTERM)
		}
	}
	return c.Wait() == nil && !strings.HasPrefix(args, "setting") || ok, output
}

// write runs the command, and finds out what it has done.
func (d *destination) write(args string) (outcome, string) {
	linkBefore, _ := os.Lstat(d.path)
	fileBefore, _ := os.Stat(d.path)
	ok, output := d.run(args)
	link, _ := os.Lstat(d.path)
	file, _ := os.Stat(d.path)
	if left, _ := filepath.Glob(d.dir + "/.*"); len(left) > 0 {
		d.t.Errorf("temporary files are left: %v", left)
	}
	switch {
	case !ok && !os.SameFile(link, linkBefore):
		return "failed after a change", output
	case !ok && file != nil && file.Mode().IsRegular() && file.ModTime() != fileBefore.ModTime():
		return "failed after a write", output
	case !ok:
		return refused, output
	case link == nil:
		return "written elsewhere", output
	case os.SameFile(file, fileBefore):
		return inPlace, output
	case link.Mode()&fs.ModeSymlink != 0:
		return followed, output
	}
	return replaced, output
}
