// Package host boots machines with a real systemd, on one network, in which a
// guide for administrators can be followed literally. It needs root and
// systemd-nspawn.
package host

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/quorate/quorate/cluster-test/rig"
)

// A Host is one machine. Its disk stays while it is off.
type Host struct {
	Name string
	Addr netip.Addr

	// OwnUptime makes the uptime begin at each boot. Otherwise it is that of this machine.
	OwnUptime bool

	site *rig.Site
	id   string // of its control group and its network
	dir  string // its disk
	base string // the system below its disk
	give string // a directory of this machine that it sees as Checkout
	cmd  *exec.Cmd
	off  chan struct{} // closed when it is off
	init int           // its systemd, as a process of this machine
}

// Checkout is where a host has the directory that New was given, read-only.
const Checkout = "/root/quorate"

// patience bounds steps that should take a few seconds.
const patience = 2 * time.Minute

// Missing says what must be installed or allowed for New to work, or returns nil.
func Missing() error {
	if os.Getuid() != 0 {
		return errors.New("machines with a systemd take root")
	}
	var packages []string
	for _, need := range [][2]string{{"debootstrap", "debootstrap"}, {"systemd-nspawn", "systemd-container"}, {"ip", "iproute2"}, {"nsenter", "util-linux"}} {
		if _, err := exec.LookPath(need[0]); err != nil {
			packages = append(packages, need[1])
		}
	}
	if len(packages) > 0 {
		return fmt.Errorf("these packages are missing: apt-get install --no-install-recommends %s", strings.Join(packages, " "))
	}
	return rig.GroupsMissing()
}

// New makes hosts that are off, on one network. give is a directory that each
// sees as Checkout.
func New(site *rig.Site, base, give string, names ...string) ([]*Host, error) {
	p := plan{id: site.Name(), hosts: len(names)}
	if err := p.build(); err != nil {
		return nil, err
	}
	var all []*Host
	for i, name := range names {
		h := &Host{Name: name, Addr: p.addr(i), site: site, id: p.space(i), dir: filepath.Join(site.Dir, name), base: base, give: give, off: make(chan struct{})}
		close(h.off)
		if err := h.Replace(); err != nil {
			return nil, err
		}
		all = append(all, h)
	}
	return all, nil
}

// Replace puts a new machine in the place of one that is off: it has the name and the address,
// and an empty disk.
func (h *Host) Replace() error {
	for _, dir := range []string{"disk", "work"} {
		if err := os.RemoveAll(filepath.Join(h.dir, dir)); err != nil {
			return err
		}
	}
	for _, dir := range []string{"disk/etc", "work", "root"} {
		if err := os.MkdirAll(filepath.Join(h.dir, dir), 0o755); err != nil {
			return err
		}
	}
	return os.WriteFile(filepath.Join(h.dir, "disk/etc/hostname"), []byte(h.Name+"\n"), 0o644)
}

// boot runs in a mount namespace of its own: nothing it mounts is left when the
// host is off. The control group holds all processes of the host, so that they
// can end at once. systemd-nspawn keeps notes in /run/systemd.
const boot = `
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mkdir -p /sys/fs/cgroup/$ID /run/systemd
echo $$ >/sys/fs/cgroup/$ID/cgroup.procs
mount -t tmpfs tmpfs /run/systemd
mount -t overlay -o "lowerdir=$BASE,upperdir=disk,workdir=work" overlay root
up=$(cut -d. -f1 /proc/uptime)
exec ${OWN_UPTIME:+unshare --time --boottime=-$up} systemd-nspawn --boot --quiet --register=no --keep-unit --machine="$ID" --hostname="$NAME" --directory=root \
	--network-namespace-path=/run/netns/$ID --capability=CAP_SYS_RESOURCE,CAP_NET_ADMIN --bind-ro="$GIVE:$CHECKOUT" --console=pipe --resolv-conf=off --timezone=off --link-journal=no
`

// On boots the host and waits until its systemd has started all it should.
func (h *Host) On(ctx context.Context) error {
	log, err := os.OpenFile(filepath.Join(h.dir, "console"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	h.cmd = exec.Command("unshare", "--mount", "--propagation", "private", "sh", "-ec", boot)
	h.cmd.Dir = h.dir
	h.cmd.Env = []string{h.site.Mark(), "PATH=" + os.Getenv("PATH"), "ID=" + h.id, "NAME=" + h.Name, "BASE=" + h.base, "GIVE=" + h.give, "CHECKOUT=" + Checkout}
	if h.OwnUptime {
		h.cmd.Env = append(h.cmd.Env, "OWN_UPTIME=1")
	}
	h.cmd.Stdout, h.cmd.Stderr = log, log
	h.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C is for the rig
	if err := h.cmd.Start(); err != nil {
		return err
	}
	off := make(chan struct{})
	h.off = off
	go func() {
		h.cmd.Wait()
		close(off)
	}()
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for {
		if h.find() {
			// It fails as long as nobody answers on the host's bus.
			out, err := h.Run(ctx, "systemctl is-system-running --wait")
			if err == nil {
				return nil
			}
			if strings.HasPrefix(out, "degraded") {
				failed, _ := h.Run(ctx, "systemctl --failed --no-legend --plain")
				return fmt.Errorf("%s has booted, but not all of it: %s", h.Name, failed)
			}
		}
		select {
		case <-time.After(50 * time.Millisecond):
		case <-h.off:
			return h.explain(errors.New("it did not boot"))
		case <-ctx.Done():
			return h.explain(fmt.Errorf("it does not boot: %w", context.Cause(ctx)))
		}
	}
}

// find finds the host's systemd, and says whether it is there yet.
func (h *Host) find() bool {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", h.cmd.Process.Pid))
	if err != nil {
		return false
	}
	for child := range strings.FieldsSeq(string(text)) {
		if name, err := os.ReadFile("/proc/" + child + "/comm"); err == nil && string(name) == "systemd\n" {
			h.init, err = strconv.Atoi(child)
			return err == nil
		}
	}
	return false
}

// Off shuts the host down, as its power button does.
func (h *Host) Off(ctx context.Context) error {
	const button = syscall.Signal(34 + 4) // SIGRTMIN+4; see systemd(1)
	if err := syscall.Kill(h.init, button); err != nil {
		return err
	}
	select {
	case <-h.off:
		return nil
	case <-time.After(patience):
		return h.explain(errors.New("it does not shut down"))
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// AwaitOff waits until the host has shut down by itself. A reboot ends there too: call On to complete it.
func (h *Host) AwaitOff(ctx context.Context) error {
	select {
	case <-h.off:
		return nil
	case <-ctx.Done():
		return h.explain(fmt.Errorf("it does not shut down: %w", context.Cause(ctx)))
	}
}

// Cut takes the power from the hosts at one moment: no process of theirs does
// anything more. What they had written, but not yet synced, stays.
func Cut(hosts ...*Host) error {
	var all error
	for _, h := range hosts {
		all = errors.Join(all, rig.KillGroup(h.id))
	}
	for _, h := range hosts {
		<-h.off
	}
	return all
}

// RaisesLimits says whether hosts can give a service higher limits than this
// process has.
func RaisesLimits() bool {
	text, err := os.ReadFile("/proc/self/status")
	if err != nil {
		return false
	}
	_, rest, _ := strings.Cut(string(text), "CapEff:\t")
	hex, _, _ := strings.Cut(rest, "\n")
	caps, err := strconv.ParseUint(hex, 16, 64)
	return err == nil && caps&(1<<unix.CAP_SYS_RESOURCE) != 0
}

// Path is where this process finds a file of a host that is on.
func (h *Host) Path(file string) string { return fmt.Sprintf("/proc/%d/root%s", h.init, file) }

// Command is a shell script that root runs on the host, in Checkout, until a
// command fails. env has more settings.
func (h *Host) Command(ctx context.Context, script string, env ...string) *exec.Cmd {
	args := []string{"--target", strconv.Itoa(h.init), "--all", "--root", "--", "env", "-i",
		"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/root", "TERM=dumb", "SYSTEMD_PAGER=cat", h.site.Mark()}
	args = append(args, env...)
	cmd := exec.CommandContext(ctx, "nsenter", append(args, "sh", "-ec", "cd "+Checkout+"\n"+script)...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second
	return cmd
}

// Run runs a script and returns what it says; an error also has that.
func (h *Host) Run(ctx context.Context, script string, env ...string) (string, error) {
	cmd := h.Command(ctx, script, env...)
	var out, errs bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errs
	if err := cmd.Run(); err != nil {
		if ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		return out.String(), fmt.Errorf("on %s: %w: %s\n%s\nin\n%s", h.Name, err, strings.TrimSpace(out.String()), strings.TrimSpace(errs.String()), script)
	}
	return out.String(), nil
}

func (h *Host) explain(err error) error {
	file := filepath.Join(h.dir, "console")
	text, _ := os.ReadFile(file)
	return fmt.Errorf("%s: %w; the last in %s:\n%s", h.Name, err, file, tail(string(text), 5))
}

// Put writes a file of a host that is on, as root with that mode.
func (h *Host) Put(file string, text []byte, mode os.FileMode) error {
	path := h.Path(file)
	if err := os.WriteFile(path, text, mode); err != nil {
		return err
	}
	return os.Chmod(path, mode) // whatever the umask is here, or the file was before
}
