package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/host"
)

// journal demands that the daemons' log of the formation is readable: short, with levels, and
// without the secret.
func (f *fleet) journal(ctx context.Context) (string, error) {
	const most = 40
	var all error
	lines := 0
	for _, h := range f.hosts {
		out, err := h.Run(ctx, "journalctl --unit peer --output json")
		if err != nil {
			return "", err
		}
		said := strings.Count(out, "\n")
		lines = max(lines, said)
		if said > most {
			all = errors.Join(all, fmt.Errorf("%s needed %d lines to form a cluster", h.Name, said))
		}
		for d := json.NewDecoder(strings.NewReader(out)); d.More(); {
			var e struct{ Message, Priority string }
			if err := d.Decode(&e); err != nil { // what is no text is an array of bytes
				return "", fmt.Errorf("%s: read the journal: %w", h.Name, err)
			}
			want := "6"
			if strings.Contains(e.Message, " why=") || strings.Contains(e.Message, " logger=") { // a problem, whose end is information; a warning of etcd's
				want = "4"
			}
			if e.Priority != want || strings.Contains(e.Message, "level=") {
				all = errors.Join(all, fmt.Errorf("%s: this has priority %s, not %s: %s", h.Name, e.Priority, want, e.Message))
			}
		}
	}
	return fmt.Sprintf("%d lines at most", lines), errors.Join(all, f.discreet(ctx))
}

// discreet demands that the secret is in no journal.
func (f *fleet) discreet(ctx context.Context) error {
	text, err := os.ReadFile(f.hosts[0].Path("/etc/peer/cluster.secret"))
	if err != nil {
		return err
	}
	secret := strings.TrimSpace(string(text))
	return f.each(func(h *host.Host) error {
		out, err := h.Run(ctx, "journalctl --output cat")
		if err == nil && strings.Contains(out, secret[len(secret)/2:]) { // without what it begins with
			err = fmt.Errorf("the secret is in the journal of %s", h.Name)
		}
		return err
	})
}

var guideExposure = regexp.MustCompile("`systemd-analyze security peer`[^0-9.]*([0-9]+[.][0-9]+)")

// sandbox looks at the process that runs, and tries to write where it must not.
// Root's own attempts fail only because the service sees a read-only system.
func (f *fleet) sandbox(ctx context.Context) (string, error) {
	said := guideExposure.FindStringSubmatch(f.says)
	if said == nil {
		return "", errors.New("the guide does not tell the exposure")
	}
	want := []string{"peer.service: " + said[1] + " ", `Uid:\s[1-9]`, `CapEff:\s0+\n`, `CapBnd:\s0+\n`, `NoNewPrivs:\s1`, `Seccomp:\s2`, "has its data"}
	line := "exposure " + said[1]
	if host.RaisesLimits() {
		want = append(want, `open files\s+65536`, "badness -500")
	} else {
		f.report.Skipped["limits"] = "this machine may not raise them: CAP_SYS_RESOURCE is missing"
		line += "; skipped: limits, which this machine may not raise"
	}
	var all error
	for _, h := range f.hosts {
		out, err := h.Run(ctx, `
p=$(systemctl show --property MainPID --value peer)
systemd-analyze security --no-pager peer | grep 'Overall exposure'
grep -E '^(Uid|CapEff|CapBnd|NoNewPrivs|Seccomp):' /proc/$p/status
grep 'open files' /proc/$p/limits
echo badness $(cat /proc/$p/oom_score_adj)
for dir in /usr/bin /etc /etc/peer /var /root /home /sys/fs/cgroup /dev; do
	! nsenter --target $p --mount touch $dir/x 2>/dev/null || echo writes to $dir
done
nsenter --target $p --mount sh -c 'touch /var/lib/peer/x && rm /var/lib/peer/x && echo has its data'
`)
		all = errors.Join(all, err)
		for _, want := range want {
			if !regexp.MustCompile(want).MatchString(out) {
				all = errors.Join(all, fmt.Errorf("%s: there is no %q in\n%s", h.Name, want, out))
			}
		}
		if strings.Contains(out, "writes to") {
			all = errors.Join(all, fmt.Errorf("%s: the service %s", h.Name, out[strings.Index(out, "writes to"):]))
		}
	}
	return line, all
}

// restart restarts the daemons with nothing but a wait between them.
func (f *fleet) restart(ctx context.Context) (string, error) {
	return f.inTurn(ctx, func(h *host.Host) error {
		_, err := h.Run(ctx, "systemctl restart peer && peer wait-ready --quorum")
		return err
	})
}

// upgrade follows the guide with the next package in the place of the first.
func (f *fleet) upgrade(ctx context.Context) (string, error) {
	old, err := filepath.Glob(filepath.Join(f.give, "*.deb"))
	for _, path := range old {
		err = errors.Join(err, os.Remove(path))
	}
	if err = errors.Join(err, copyFile(f.next, filepath.Join(f.give, filepath.Base(f.next)))); err != nil {
		return "", err
	}
	i := slices.IndexFunc(f.guide, func(b host.Block) bool { where, err := b.Place(); return err == nil && where == host.InTurn })
	if i < 0 {
		return "", errors.New("the guide does not tell how to upgrade")
	}
	version := strings.Split(filepath.Base(f.next), "_")[1]
	said, err := f.inTurn(ctx, func(h *host.Host) error {
		before, err := os.ReadFile(h.Path("/etc/peer/peer.yaml"))
		if err != nil {
			return err
		}
		out, err := h.Run(ctx, f.guide[i].Code+`
cmp /usr/bin/peer /proc/$(systemctl show --property MainPID --value peer)/exe
dpkg-query --show --showformat '${Version}' peer
`)
		if err == nil && !strings.HasSuffix(out, version) {
			err = fmt.Errorf("%s has not version %s, but\n%s", h.Name, version, out)
		}
		after, rerr := os.ReadFile(h.Path("/etc/peer/peer.yaml"))
		if string(after) != string(before) {
			err = errors.Join(err, fmt.Errorf("%s: the configuration was changed", h.Name))
		}
		return errors.Join(err, rerr)
	})
	return "to " + version + "; " + said, err
}

// replace loses one host with its disk, and sets a new one up in its place.
func (f *fleet) replace(ctx context.Context) (string, error) {
	lost, others := f.hosts[1], []*host.Host{f.hosts[0], f.hosts[2]}
	return f.writing(ctx, others, election, func() error {
		if err := errors.Join(host.Cut(lost), lost.Replace()); err != nil {
			return err
		}
		if err := lost.On(ctx); err != nil {
			return err
		}
		for _, b := range f.guide {
			where, err := b.Place()
			if err == nil && where == host.Everywhere {
				_, err = lost.Run(ctx, b.Code)
			} else if where == host.Once {
				err = f.share(lost)
			}
			if err != nil {
				return err
			}
			if strings.Contains(b.Code, "enable --now") {
				break
			}
		}
		return f.whole(ctx)
	})
}

// offOn shuts one host down. The others go on, say who is missing, and take it
// back when it boots.
func (f *fleet) offOn(ctx context.Context) (string, error) {
	off, others := f.hosts[1], []*host.Host{f.hosts[0], f.hosts[2]}
	return f.writing(ctx, others, budget, func() error {
		err := off.Off(ctx)
		for _, h := range others {
			_, serr := until(ctx, h, status, "2 of 3 members, quorum, missing "+off.Name)
			err = errors.Join(err, serr)
		}
		return errors.Join(err, off.On(ctx), f.whole(ctx))
	})
}

// cutAll takes the power from all hosts while they write.
func (f *fleet) cutAll(ctx context.Context) (string, error) {
	writers, err := f.write(ctx, f.hosts, budget)
	if err != nil {
		return "", err
	}
	select {
	case <-time.After(3 * time.Second):
	case <-ctx.Done():
		return "", context.Cause(ctx)
	}
	err = host.Cut(f.hosts...)
	said, _ := seen(writers)
	if err == nil {
		err = f.each(func(h *host.Host) error { return h.On(ctx) })
	}
	return said, errors.Join(err, f.whole(ctx), f.kept(ctx))
}

// watchdog stops a daemon as a hanging disk or a bug would.
func (f *fleet) watchdog(ctx context.Context) (string, error) {
	h, others := f.hosts[2], f.hosts[:2]
	return f.writing(ctx, others, election, func() error {
		_, err := h.Run(ctx, "kill -STOP $(systemctl show --property MainPID --value peer)")
		if err == nil {
			_, err = until(ctx, h, "systemctl show --property NRestarts peer", "NRestarts=1")
		}
		return errors.Join(err, f.whole(ctx))
	})
}

// mend makes an administrator's mistakes, and checks what systemctl says about them.
func (f *fleet) mend(ctx context.Context) (string, error) {
	return "unknown key \"clutser\", then no secret", errors.Join(
		f.mistake(ctx, "sed -i 's/^cluster:/clutser:/' /etc/peer/peer.yaml", "sed -i 's/^clutser:/cluster:/' /etc/peer/peer.yaml",
			`peer.yaml:11: unknown key "clutser"`, "why: did you mean cluster", "do: correct or remove it"),
		f.mistake(ctx, "mv /etc/peer/cluster.secret /etc/peer/kept", "mv /etc/peer/kept /etc/peer/cluster.secret",
			"cannot read the secret file /etc/peer/cluster.secret", "peer secret new"))
}

// mistake demands that the unit stays down after it, and that its status has those texts.
func (f *fleet) mistake(ctx context.Context, do, undo string, says ...string) error {
	out, err := f.hosts[0].Run(ctx, do+`
! systemctl restart peer
sleep 5 # RestartSec is 2 s
systemctl show --property ActiveState,NRestarts,ExecMainStatus peer
systemctl status --no-pager --full peer || true
`+undo+`
systemctl start peer
`)
	for _, want := range append(says, "ActiveState=failed", "NRestarts=0", "ExecMainStatus=78") {
		if !strings.Contains(out, want) {
			err = errors.Join(err, fmt.Errorf("there is no %q in\n%s", want, out))
		}
	}
	return errors.Join(err, f.whole(ctx))
}

// backup installs the guide's unit with a command that takes a while, and starts it
// where no majority is, and then everywhere. We trigger its schedule twice.
func (f *fleet) backup(ctx context.Context) (string, error) {
	unit, err := host.File(f.guide, "backup.service")
	if err != nil {
		return "", err
	}
	const command = "-- /bin/true" // a comment names the program too
	if !strings.Contains(unit, command) {
		return "", fmt.Errorf("backup.service does not run %s", command)
	}
	unit = strings.Replace(unit, command, "-- /bin/sh -c 'echo done >>/var/backups/runs; sleep 3'", 1)
	err = f.each(func(h *host.Host) error {
		if err := h.Put("/etc/systemd/system/backup.service", []byte(unit), 0o644); err != nil {
			return err
		}
		_, err := h.Run(ctx, "systemctl daemon-reload")
		return err
	})
	if err != nil {
		return "", err
	}
	for _, h := range f.hosts[1:] {
		_, serr := h.Run(ctx, "systemctl stop peer")
		err = errors.Join(err, serr)
	}
	out, serr := f.hosts[0].Run(ctx, "systemctl start --no-block backup; sleep 2; systemctl show --property ActiveState backup; ls /var/backups")
	if err = errors.Join(err, serr); !strings.Contains(out, "ActiveState=activating") || strings.Contains(out, "runs") {
		err = errors.Join(err, fmt.Errorf("without a majority it says\n%s", out))
	}
	for _, h := range f.hosts[1:] {
		_, serr := h.Run(ctx, "systemctl start peer")
		err = errors.Join(err, serr)
	}
	err = errors.Join(err, f.each(func(h *host.Host) error {
		_, serr := h.Run(ctx, "systemctl start backup")
		_, uerr := until(ctx, h, "systemctl show --property ActiveState backup", "=active")
		return errors.Join(serr, uerr)
	}))
	const nights = 2
	for range nights {
		_, serr := f.hosts[0].Run(ctx, "until peer schedule trigger backup; do sleep 0.1; done; sleep 10")
		err = errors.Join(err, serr)
	}
	runs := 0
	for _, h := range f.hosts {
		out, _ := h.Run(ctx, "systemctl stop backup; cat /var/backups/runs || true")
		runs += strings.Count(out, "done")
	}
	if runs != nights {
		err = errors.Join(err, fmt.Errorf("in %d nights it ran %d times on three machines", nights, runs))
	}
	return "on one of three machines", err
}

// product runs a product with a node inside on all hosts, under a unit of which it needs no
// more than a command, and kills the one that holds their lock. It must not come back before
// the others have the lock: its own start would free it too.
func (f *fleet) product(ctx context.Context) (string, error) {
	i := slices.IndexFunc(f.guide, func(b host.Block) bool { return strings.Contains(b.Code, "embedded.conf") })
	if i < 0 {
		return "", errors.New("the guide does not tell how a product embeds a node")
	}
	var addrs []string
	for _, h := range f.hosts {
		addrs = append(addrs, h.Addr.String()+":4790")
	}
	secret, err := f.hosts[0].Run(ctx, "peer secret new")
	if err != nil {
		return "", err
	}
	const program, conf = "/usr/local/bin/acme", "/etc/systemd/system/acme.service.d/50-quorate.conf"
	err = f.each(func(h *host.Host) error {
		_, err := h.Run(ctx, "mkdir -p /etc/acme; install -m 0755 "+writer+" "+program+"\n"+f.guide[i].Code+
			"sed -i -e 's/^#ExecStopPost=/ExecStopPost=/' -e 's/^RestartSec=.*/RestartSec=1h/' "+conf)
		return errors.Join(err, h.Put("/etc/acme/cluster.secret", []byte(secret), 0o600),
			h.Put("/etc/systemd/system/acme.service", []byte("[Service]\nExecStart="+host.ProductCommand(program, addrs)+"\n"), 0o644))
	})
	if err != nil {
		return "", err
	}
	if err := f.each(func(h *host.Host) error {
		_, err := h.Run(ctx, "systemctl daemon-reload; systemctl start acme")
		return err
	}); err != nil {
		return "", err
	}
	first, err := f.holder(ctx, nil)
	if err != nil {
		return "", err
	}
	began := time.Now()
	if _, err := first.Run(ctx, "systemctl kill --signal=KILL acme"); err != nil {
		return "", err
	}
	next, err := f.holder(ctx, first)
	took := time.Since(began)
	if err == nil && took > host.ProductTTL/2 {
		err = fmt.Errorf("the next one had the lock after %v, and its TTL is %v", took, host.ProductTTL)
	}
	if err != nil {
		said, _ := first.Run(ctx, "journalctl --no-pager --unit acme; systemctl status --no-pager acme || true")
		return "", fmt.Errorf("%w\n%s", err, said)
	}
	return fmt.Sprintf("%s had it %.1f s after %s was killed, with a TTL of %v", next.Name, took.Seconds(), first.Name, host.ProductTTL),
		f.each(func(h *host.Host) error { _, err := h.Run(ctx, "systemctl stop acme"); return err })
}

// holder waits until a product has the lock, on any host except the one in but.
func (f *fleet) holder(ctx context.Context, but *host.Host) (*host.Host, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*host.ProductTTL)
	defer cancel()
	for {
		for _, h := range f.hosts {
			if h == but {
				continue
			}
			if out, err := h.Run(ctx, "journalctl --unit acme --output cat"); err == nil && strings.Contains(out, host.ProductHas) {
				return h, nil
			}
		}
		if ctx.Err() != nil {
			said, _ := f.hosts[0].Run(context.WithoutCancel(ctx), "journalctl --no-pager --unit acme")
			return nil, fmt.Errorf("no product has the lock: %w\n%s", context.Cause(ctx), said)
		}
	}
}

// purge takes the package from one host.
func (f *fleet) purge(ctx context.Context) (string, error) {
	out, err := f.hosts[2].Run(ctx, `
dpkg --remove peer
test -e /var/lib/peer/state.json
test -e /etc/peer/cluster.secret
test -e /etc/peer/peer.yaml
! systemctl is-active peer
dpkg --purge peer
! ls -d /var/lib/peer /etc/peer /usr/bin/peer 2>/dev/null
`)
	const want = "deleting /var/lib/peer and /etc/peer"
	if err == nil && !strings.Contains(out, want) {
		err = fmt.Errorf("there is no %q in\n%s", want, out)
	}
	return want, err
}

func (f *fleet) last(ctx context.Context) (string, error) {
	return fmt.Sprintf("%d writes", f.writes()), errors.Join(f.whole(ctx), f.kept(ctx), f.discreet(ctx))
}
