package command

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node"
)

func reportCommand(o Options) *cli.Command {
	return commandWithSubcommands(&cli.Command{
		Name: "report", Usage: "write a support bundle with diagnostics of all machines",
		Description: "Writes a zip file, and prints its path. For each reachable machine, it has the\n" +
			"status, the journal, the configuration, versions, metrics, goroutines, a heap profile\n" +
			"and disk statistics. It needs no quorum, and takes less than 10 s.\n\n" +
			"If the node is down, or with --data-dir, it reads the data directory of this machine\n" +
			"instead. So it also works while the node does not start.\n\n" +
			"The file holds no secret, no private key, no stored value, no text of a program's\n" +
			"errors except the system's own words, and no configured command. It does hold names:\n" +
			"of machines, users and processes, of locks, queues, settings and the like, and paths\n" +
			"and addresses.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "file", Usage: "write to `FILE`; - is stdout", DefaultText: "report-DATE-TIME.zip", TakesFile: true},
			&cli.StringFlag{Name: "data-dir", Usage: "report on the stopped node in `DIR`, without contacting a node", TakesFile: true},
			&cli.StringFlag{Name: "config", Usage: "the node's configuration is `FILE`, if it is not in its usual place", TakesFile: true},
			timeoutFlag("give up after `D`", journalTimeout), socketFlag(o),
		},
	}, runReport,
		command(&cli.Command{
			Name: "show", Usage: "summarize a report: incidents first, then problems, then one timeline", ArgsUsage: "FILE",
			Description: "It needs no node. Times are in the time zone of the machine that made the report.\n" +
				"To see the other files of a report, unzip it.",
			Flags: []cli.Flag{outputFlag("table", "json", "yaml")},
		}, runReportShow))
}

// journalTimeout is only for a node that hangs: a node that works answers within 10 s.
const journalTimeout = 30 * time.Second

func runReport(c *call) error {
	file := c.path("file")
	if c.flags.IsSet("file") && file == "" {
		return c.usage("--file is empty", "an unset variable may be the cause")
	}
	file = cmp.Or(file, time.Now().Format("report-20060102-150405.zip"))
	if file == "-" {
		if err := c.refuseTerminal("a report"); err != nil {
			return err
		}
	} else if fi, err := os.Lstat(file); err == nil && !fi.Mode().IsRegular() {
		return fileWriteError(file, errors.New("it is a directory, a link or a device; --file - writes to stdout"))
	}
	ctx, cancel, err := c.withTimeout()
	if err != nil {
		return err
	}
	defer cancel()
	var archive bytes.Buffer // in memory, since the disk may be full
	if err := c.collectReport(ctx, &archive); err != nil {
		return err
	}
	if r, err := node.ReadReport(bytes.NewReader(archive.Bytes()), int64(archive.Len())); err == nil {
		for _, m := range r.Machines {
			if m.Missing != "" {
				c.logf("missing: %s: %s", printable(m.Name), printable(m.Missing))
			}
		}
	}
	if file == "-" {
		_, err := archive.WriteTo(stdoutWriter{c.app.Writer})
		return err
	}
	if err := (disk.Output{Path: file, Mode: 0o600}).WriteBytes(archive.Bytes()); err != nil {
		return fileWriteError(file, causeOf(err))
	}
	return c.printf("%s\n", file)
}

// collectReport asks the node. If a directory is given, or no node responds, it reads the data directory.
func (c *call) collectReport(ctx context.Context, archive *bytes.Buffer) error {
	dir, remote := c.path("data-dir"), c.remote()
	if c.flags.IsSet("data-dir") && dir == "" {
		return c.usage("--data-dir is empty", "an unset variable may be the cause")
	}
	s, configErr := c.loadConfig("data-dir", "socket")
	if configErr != nil && c.flags.IsSet("config") && dir == "" {
		return configErr
	}
	if c.flags.IsSet("config") && !c.flags.IsSet("socket") && configErr == nil {
		remote.Socket = cmp.Or(s.Socket, DefaultSocket)
	}
	online := dir == ""
	if online {
		err := remote.Report(ctx, archive)
		if ctx.Err() != nil && c.ctx.Err() == nil {
			return failure(codeFalse, "make the report: timed out after "+c.flags.Duration("timeout").String(),
				"the node on "+remote.Socket+" accepts connections but does not respond",
				"try a longer --timeout, or name the node's data directory with --data-dir")
		}
		if !errors.Is(err, node.ErrSocket) || errors.Is(err, fs.ErrPermission) {
			return err
		}
		archive.Reset()
		dir = c.guessDataDir()
		describesNode := configErr == nil && s.DataDir != "" && cmp.Or(s.Socket, DefaultSocket) == remote.Socket
		if describesNode || (configErr == nil && c.flags.IsSet("config")) {
			dir = cmp.Or(s.DataDir, defaultDataDir)
		}
	}
	var cfg *node.Config // stays nil if the configuration is another node's, or is refused
	if abs, _ := filepath.Abs(dir); configErr == nil && s.requireConfigured() == nil && s.complete() == nil && s.DataDir == abs {
		cfg = &s.Config
	}
	err := node.ReportStopped(ctx, archive, dir, cfg)
	switch {
	case online && errors.Is(err, fs.ErrNotExist):
		return failure(codeError, "no node answers on "+remote.Socket, "it is stopped, and no node has used "+dir,
			"name the node's data directory with --data-dir, or its socket with --socket")
	case online && err == nil:
		c.logf("no node answers on %s; this is the report of %s", printable(remote.Socket), printable(dir))
	}
	return err
}

// causeOf returns the cause of a file error without the path, which the message already has.
func causeOf(err error) error {
	if p, ok := errors.AsType[*fs.PathError](err); ok {
		return p.Err
	}
	return err
}

func runReportShow(c *call) error {
	file := expandPathArg(c.arg(0))
	if file == "" {
		return c.usage("FILE is empty", "an unset variable may be the cause")
	}
	fi, err := os.Stat(file)
	if err == nil && !fi.Mode().IsRegular() { // opening a pipe would wait
		err = errors.New("it is not a regular file")
	}
	var f *os.File
	if err == nil {
		f, err = os.Open(file)
	}
	if err != nil {
		return failure(codeError, "the file "+printable(file)+" cannot be read",
			causeOf(err).Error(),
			"name the zip file that "+c.commandText("report")+" has written")
	}
	defer f.Close()
	r, err := node.ReadReport(f, fi.Size())
	if p, ok := errors.AsType[*problem.Error](err); ok {
		return failure(codeError, printable(file)+" is not a report that this program can read", p.Why, c.line.rewriteCommands(p.Do, ""))
	}
	if c.format() == "json" || c.format() == "yaml" {
		return c.print(r, nil)
	}
	out := bufio.NewWriter(stdoutWriter{c.app.Writer}) // the text of a large report is never all in memory
	printReport(out, r)
	return out.Flush()
}

// clockSlack is how far a machine's clock may be from the time of the report, since machines take a while to answer.
const clockSlack = 15 * time.Second

// printReport prints a report as text. Every string in r is untrusted, and must go through printable.
func printReport(w io.Writer, r node.Report) {
	_, offset := r.Time.Zone()
	zone := time.FixedZone("", offset)
	fmt.Fprintf(w, "Report of cluster %s, made at %s\n", printable(r.Cluster), r.Time.Format(time.DateTime+" -07:00"))
	var problems, machines []string
	for _, m := range r.Machines {
		addProblem := func(text string) { problems = append(problems, printable(m.Name)+": "+text) }
		versions := printable(cmp.Or(m.Version, "missing"))
		if m.Quorate != "" {
			versions += ", with Quorate " + printable(m.Quorate)
		}
		machines = append(machines, fmt.Sprintf("%s  %s  %s", printable(m.Name), printable(m.ID), versions))
		if m.Missing != "" {
			addProblem("missing from this report: " + printable(m.Missing))
		}
		for _, p := range m.Problems {
			addProblem(printable(p.Code) + ": " + printable(p.String()))
		}
		if off := m.Time.Sub(r.Time); !m.Time.IsZero() && off.Abs() > clockSlack {
			addProblem(fmt.Sprintf("its clock differs by %v, and so do its times below", off.Round(time.Second)))
		}
		for _, text := range m.Trouble {
			addProblem(printable(text))
		}
	}
	width := max(machineWidth(r.Events), 1)
	printSection(w, "Incidents", r.Incidents, func(in node.Incident) string { return incidentLine(in, zone, width) })
	printSection(w, "Current problems", problems, strings.Clone)
	printSection(w, "Other failures", groupFailures(r.Events), func(f failureGroup) string {
		line := journalLine(*f.last, zone, width)
		if f.count > 1 {
			line += fmt.Sprintf(" [%d times since %s]", f.count, f.since.In(zone).Format(time.DateTime))
		}
		return line
	})
	printSection(w, "Machines", machines, strings.Clone)
	printSection(w, "Left out", omissions(r, zone), strings.Clone)
	printSection(w, "Timeline", r.Events, func(e node.Event) string { return journalLine(e, zone, width) })
}

func printSection[T any](w io.Writer, title string, all []T, line func(T) string) {
	fmt.Fprintf(w, "\n%s\n", title)
	for _, one := range all {
		fmt.Fprintf(w, "  %s\n", line(one))
	}
	if len(all) == 0 {
		fmt.Fprintln(w, "  none")
	}
}

// incidentLine formats an incident with the text of its main cause and the codes of its other causes. The timeline has
// their texts.
func incidentLine(in node.Incident, zone *time.Location, width int) string {
	lasted := "ongoing"
	if !in.End.IsZero() {
		lasted = "until " + in.End.In(zone).Format(time.DateTime)
	}
	main := in.Causes[0]
	line := fmt.Sprintf("%s  %-25s  %-*s  %s: %s",
		in.Start.In(zone).Format(time.DateTime), lasted, width, printable(in.Machine), printable(main.Code), printable(main.Text))
	var notes []string
	if in.Unseen {
		notes = append(notes, "it may have begun later")
	}
	if main.SeenBy != in.Machine {
		notes = append(notes, "says "+printable(main.SeenBy))
	}
	var codes []string
	for _, c := range in.Causes[1:] {
		if code := printable(c.Code); c.Code != main.Code && !slices.Contains(codes, code) {
			codes = append(codes, code)
		}
	}
	if codes != nil {
		notes = append(notes, "also "+strings.Join(codes, ", "))
	}
	if notes != nil {
		line += " [" + strings.Join(notes, "; ") + "]"
	}
	return line
}

// A failureGroup counts one kind of failure on one machine.
type failureGroup struct {
	last  *node.Event
	count int
	since time.Time
}

// incidentEventTypes are the events that incidents already cover. An incident names the machine that had the fault,
// and an event only the one that observed it.
var incidentEventTypes = []string{"problem", "crashed", "stopped", "blocked", "quorum_lost"}

// omissions says what the report does not have.
func omissions(r node.Report, zone *time.Location) []string {
	lines := []string{
		"secrets, stored values, and the advice of problems",
		"texts that may quote a program or a command; the status page and the journal at the site have them",
	}
	seen := map[string]bool{}
	for _, e := range r.Events {
		if !seen[e.Machine] {
			seen[e.Machine] = true
			lines = append(lines, fmt.Sprintf("%s: all before %s, where its journal begins", printable(e.Machine), e.Time.In(zone).Format(time.DateTime)))
		}
	}
	return lines
}

// groupFailures returns each other kind of failure on each machine, ordered by its last occurrence.
func groupFailures(all []node.Event) (found []failureGroup) {
	kind := func(e node.Event) [3]string { return [3]string{e.Machine, e.Type, e.Name} }
	seen := map[[3]string][]int{}
	for i, e := range all {
		if e.Failure() && !slices.Contains(incidentEventTypes, e.Type) {
			seen[kind(e)] = append(seen[kind(e)], i)
		}
	}
	for i, e := range all {
		if at := seen[kind(e)]; len(at) > 0 && at[len(at)-1] == i {
			found = append(found, failureGroup{&all[i], len(at), all[at[0]].Time})
		}
	}
	return found
}
