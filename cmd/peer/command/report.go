package command

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/internal/durable"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node"
)

func reportCommand(o Options) *cli.Command {
	return acting(&cli.Command{
		Name: "report", Usage: "write one file about all machines, to send to the vendor",
		Description: "Writes a zip file, and prints its path. For each machine that answers, it has the\n" +
			"status, the journal, the configuration, versions, metrics, goroutines, a heap profile\n" +
			"and figures of the disks. It needs no majority, and takes less than 10 s.\n\n" +
			"The file holds no secret, no private key, no stored value, no text of a program's\n" +
			"errors, and no configured command. It does hold names: of machines, users and\n" +
			"processes, of locks, queues, settings and the like, and paths and addresses.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "file", Usage: "write to `FILE`; - is stdout", DefaultText: "report-DATE-TIME.zip", TakesFile: true},
			timeoutFlag("give up after `D`", journalTimeout), socketFlag(o),
		},
	}, runReport,
		command(&cli.Command{
			Name: "show", Usage: "print the story in a report: problems first, then one timeline", ArgsUsage: "FILE",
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
	if fi, err := os.Lstat(file); file != "-" && err == nil && !fi.Mode().IsRegular() { // the rename would replace it
		return fileProblem(file, errors.New("it is a directory, a link or a device; --file - writes to stdout"))
	}
	ctx, cancel, err := c.withTimeout()
	if err != nil {
		return err
	}
	defer cancel()
	var archive bytes.Buffer // in memory, since the disk may be the full one
	if err := c.remote().Report(ctx, &archive); err != nil {
		return c.reach(ctx, "make the report", err)
	}
	if r, err := node.ReadReport(bytes.NewReader(archive.Bytes()), int64(archive.Len())); err == nil {
		for _, m := range r.Machines {
			if m.Missing != "" {
				c.note("missing: %s: %s", plain(m.Name), plain(m.Missing))
			}
		}
	}
	if file == "-" {
		_, err := archive.WriteTo(printer{c.app.Writer})
		return err
	}
	if err := durable.WriteFile(file, archive.Bytes(), 0o600); err != nil {
		return fileProblem(file, causeOf(err))
	}
	return c.printf("%s\n", file)
}

// causeOf leaves out the path, which the message has already.
func causeOf(err error) error {
	if p := (*fs.PathError)(nil); errors.As(err, &p) {
		return p.Err
	}
	return err
}

func runReportShow(c *call) error {
	file := givenPath(c.arg(0))
	if file == "" {
		return c.usage("FILE is empty", "an unset variable may be the cause")
	}
	fi, err := os.Stat(file)
	if err == nil && !fi.Mode().IsRegular() { // opening a pipe would wait
		err = errors.New("it is not a plain file")
	}
	var f *os.File
	if err == nil {
		f, err = os.Open(file)
	}
	if err != nil {
		return failure(codeError, "the file "+plain(file)+" cannot be read", causeOf(err).Error(), "name the zip file that "+c.self("report")+" has written")
	}
	defer f.Close()
	r, err := node.ReadReport(f, fi.Size())
	if p := (*problem.Error)(nil); errors.As(err, &p) {
		return failure(codeError, plain(file)+" is not a report that this program can read", p.Why, c.line.here(p.Do, ""))
	}
	return c.print(r, func(w io.Writer) { tellReport(w, r) })
}

// clockSlack is how far a machine's clock may be from the time of the report, since machines take a while to answer.
const clockSlack = 15 * time.Second

// tellReport prints the story. Every text in r is a stranger's, and goes through plain.
func tellReport(w io.Writer, r node.Report) {
	_, offset := r.Time.Zone()
	zone := time.FixedZone("", offset)
	fmt.Fprintf(w, "Report of cluster %s, made at %s\n", plain(r.Cluster), r.Time.Format(time.DateTime+" -07:00"))
	var now, machines []string
	for _, m := range r.Machines {
		say := func(text string) { now = append(now, plain(m.Name)+": "+text) }
		machines = append(machines, fmt.Sprintf("%s  %s  %s", plain(m.Name), plain(m.ID), plain(cmp.Or(m.Version, "missing"))))
		if m.Missing != "" {
			say("missing from this report: " + plain(m.Missing))
		}
		for _, p := range m.Problems {
			say(plain(p.Code) + ": " + plain(p.String()))
		}
		if off := m.Time.Sub(r.Time); !m.Time.IsZero() && off.Abs() > clockSlack {
			say(fmt.Sprintf("its clock differs by %v, and so do its times below", off.Round(time.Second)))
		}
		for _, text := range m.Trouble {
			say(plain(text))
		}
	}
	width := max(machineWidth(r.Events), 1)
	var timeline []string
	for _, e := range r.Events {
		timeline = append(timeline, journalLine(e, zone, width))
	}
	for _, s := range []struct {
		title string
		lines []string
	}{{"Problems now", now}, {"Problems before", failures(r.Events, zone, width)}, {"Machines", machines}, {"Timeline", timeline}} {
		fmt.Fprintf(w, "\n%s\n  %s\n", s.title, cmp.Or(strings.Join(s.lines, "\n  "), "none"))
	}
}

// failures returns one line for each kind of failure on each machine: the last time that it happened.
func failures(all []node.Event, zone *time.Location, width int) (lines []string) {
	kind := func(e node.Event) [3]string { return [3]string{e.Machine, e.Type, e.Name} }
	seen := map[[3]string][]int{}
	for i, e := range all {
		if e.Failure() {
			seen[kind(e)] = append(seen[kind(e)], i)
		}
	}
	for i, e := range all {
		at := seen[kind(e)]
		if len(at) == 0 || at[len(at)-1] != i {
			continue
		}
		line := journalLine(e, zone, width)
		if len(at) > 1 {
			line += fmt.Sprintf(" [%d times since %s]", len(at), all[at[0]].Time.In(zone).Format(time.DateTime))
		}
		lines = append(lines, line)
	}
	return lines
}
