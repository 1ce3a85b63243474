package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/host"
	"github.com/quorate/quorate/cluster-test/report"
	"github.com/quorate/quorate/cluster-test/rig"
)

// A fleet is three hosts that were installed by the guide in systemd/README.md.
type fleet struct {
	hosts   []*host.Host
	guide   []host.Block
	says    string // the whole guide
	give    string // the directory that the hosts see
	next    string // the package that they are upgraded to
	writers []*host.Writer
	report  report.Report
}

// A check is one line of the report. What it returns is said beside its name.
type check struct {
	name  string
	run   func(*fleet, context.Context) (string, error)
	fault string // what befalls hosts in it
	times int
}

var systemdChecks = []check{
	{"installed by the guide's commands", (*fleet).install, "", 0},
	{"systemctl status tells who is missing; formed", (*fleet).form, "", 0},
	{"the journal is readable, with levels and without the secret", (*fleet).journal, "", 0},
	{"the sandbox holds", (*fleet).sandbox, "", 0},
	{"restarted one after another", (*fleet).restart, "restart", 3},
	{"upgraded one after another, from the package before", (*fleet).upgrade, "upgrade", 3},
	{"a lost host is replaced by the guide's commands", (*fleet).replace, "loss", 1},
	{"one host shut down and booted", (*fleet).offOn, "shutdown", 1},
	{"power cut of all hosts", (*fleet).cutAll, "power cut", 3},
	{"a process that hangs is restarted by the watchdog", (*fleet).watchdog, "hang", 1},
	{"exit code 78 keeps the unit down and says what to mend", (*fleet).mend, "wrong configuration", 1},
	{"backup.service waits for a majority and runs", (*fleet).backup, "no majority", 1},
	{"ExecStopPost= frees what a killed product held", (*fleet).product, "kill", 1},
	{"peer-vip@ waits for the network after a boot, and the status says so", (*fleet).vipBoot, "late network", 3},
	{"the virtual IP moves when its holder is upgraded, stopped or killed", (*fleet).vipMoves, "end of a holder", 3},
	{"peer-vip@ starts no node that is down", (*fleet).vipLeavesNode, "", 0},
	{"the unattended update of docs/unattended-updates.md reboots one host at a time", (*fleet).unattendedUpdate, "reboot", 3},
	{"all that was acknowledged is there, and no secret in any journal", (*fleet).last, "", 0},
	{"a sole voter that boots after a take-over grants no lock", (*fleet).bootAfterTakeOver, "power cut and late network", 1},
	{"removing keeps the data, purging says what it deletes", (*fleet).purge, "", 0},
	{"the product of docs/appliance.md boots under that page's unit", (*fleet).appliance, "power cut of a pair", 2},
}

func runSystemd(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("systemd", flag.ExitOnError)
	from := flags.String("from", "", "the `FILE` of an older package to begin with; if not set, that of the commit before")
	keep := flags.Bool("keep", false, "keep the hosts' disks although nothing was found")
	dir := flags.String("report", "", "write report.json and a page into `DIR`")
	only := flags.String("only", "", "once the cluster has formed, run only the checks with `TEXT` in their names")
	flags.Parse(args)
	if err := host.Missing(); err != nil {
		return err
	}
	site, err := newSite()
	if err != nil {
		return err
	}
	f, err := newFleet(ctx, site, *from)
	if err == nil {
		err = f.check(ctx, *only)
		if *dir != "" && (err == nil || errors.Is(err, errBroken)) {
			err = errors.Join(err, f.report.Write(*dir))
		}
	}
	stay := *keep || (err != nil && ctx.Err() == nil) // who ends it early wants nothing of it
	if stay {
		fmt.Println("the hosts' disks and consoles are in", site.Dir)
	}
	return errors.Join(err, site.End(stay))
}

// check runs all checks, and goes on after one that finds something as long as the hosts are
// usable.
func (f *fleet) check(ctx context.Context, only string) error {
	f.report = report.Report{
		Settings: report.Settings{Command: "systemd"}, Commit: report.Commit(), Hardware: report.Hardware(),
		Faults: map[string]int{}, Skipped: map[string]string{},
	}
	var all error
	for i, c := range systemdChecks {
		if i >= 2 && !strings.Contains(c.name, only) {
			continue
		}
		began := time.Now()
		said, err := c.run(f, ctx)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		verdict := "ok    "
		if err != nil {
			verdict, said, all = "BROKEN", err.Error(), errBroken
			f.report.Violations++
		}
		took := time.Since(began).Seconds()
		if c.fault != "" {
			f.report.Faults[c.fault] = c.times
		}
		f.report.Seconds += took
		f.report.Rows = append(f.report.Rows, figure.Row{Name: c.name, Value: took, Unit: "s", Target: "holds", Met: err == nil})
		fmt.Printf("%s %5.1f s  %s: %s\n", verdict, took, c.name, said)
		if err != nil && i < 2 {
			return all // there is no cluster
		}
	}
	f.report.Operations = f.writes()
	return all
}

// newFleet boots three hosts that see two packages: the first one, and later the next.
func newFleet(ctx context.Context, site *rig.Site, from string) (*fleet, error) {
	dir, err := source(ctx)
	if err != nil {
		return nil, err
	}
	f := &fleet{give: filepath.Join(site.Dir, "packages")}
	text, err := os.ReadFile(filepath.Join(dir, "systemd/README.md"))
	if err != nil {
		return nil, err
	}
	f.says, f.guide = string(text), host.Blocks(string(text))
	if err := os.Mkdir(f.give, 0o755); err != nil {
		return nil, err
	}
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	fmt.Println("building the packages")
	if err := copyFile(self, filepath.Join(f.give, writer)); err != nil {
		return nil, err
	}
	if f.next, err = pack(ctx, dir, filepath.Join(site.Dir, "next")); err != nil {
		return nil, err
	}
	if from == "" {
		before := filepath.Join(site.Dir, "before")
		if err := run(ctx, site.Dir, "git", "clone", "--quiet", dir, before); err != nil {
			return nil, err
		}
		if err := run(ctx, before, "git", "checkout", "--quiet", "HEAD~1"); err != nil {
			return nil, fmt.Errorf("there is no commit before, name an older package with --from: %w", err)
		}
		if from, err = pack(ctx, before, filepath.Join(site.Dir, "first")); err != nil {
			return nil, err
		}
	}
	if err := copyFile(from, filepath.Join(f.give, filepath.Base(from))); err != nil {
		return nil, err
	}
	root, err := host.Root(ctx, func(mirror string) { fmt.Println("building a Debian from", mirror, "(once, a minute or two)") })
	if err != nil {
		return nil, err
	}
	if f.hosts, err = host.New(site, root, f.give, "red", "green", "blue"); err != nil {
		return nil, err
	}
	fmt.Println("booting three hosts")
	return f, f.each(func(h *host.Host) error { return h.On(ctx) })
}

// pack builds the Debian package of a checkout for this machine, and returns its path.
func pack(ctx context.Context, checkout, to string) (string, error) {
	if err := run(ctx, checkout, "env", "ARCHS="+runtime.GOARCH, "packaging/build", to); err != nil {
		return "", err
	}
	files, err := filepath.Glob(filepath.Join(to, "peer_*_"+runtime.GOARCH+".deb"))
	if len(files) != 1 {
		return "", errors.Join(fmt.Errorf("packaging/build of %s made %d packages", checkout, len(files)), err)
	}
	return files[0], nil
}

func run(ctx context.Context, dir, name string, args ...string) error {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", strings.Join(cmd.Args, " "), err, out)
	}
	return nil
}

func copyFile(from, to string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(to, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o755)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Close())
}

// each does the same to all hosts at once.
func (f *fleet) each(do func(*host.Host) error) error { return rig.All(f.hosts, do) }
