package command

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/quorate/quorate/node"
)

// runJournal is peer events with --since, --all or --data-dir.
func runJournal(c *call) error {
	o := node.JournalOptions{All: c.flags.Bool("all")}
	dir, ago := c.path("data-dir"), c.flags.Duration("since")
	switch {
	case c.flags.Bool("follow") || c.flags.IsSet("after"):
		return c.usage("-f or --after is given together with --since, --all or --data-dir", "those read the journal, which cannot be followed")
	case ago < 0:
		return c.usage(fmt.Sprintf("--since is %v", ago), "it says how long ago the first event may be, as in --since 12h")
	case c.flags.IsSet("data-dir") && dir == "":
		return c.usage("--data-dir is empty", "an unset variable may be the cause")
	case dir != "" && o.All:
		return c.usage("--all is given together with --data-dir", "only a running node can ask the other machines")
	case c.flags.IsSet("since"):
		o.Since = time.Now().Add(-ago)
	}
	j, err := c.readJournal(dir, o)
	if err != nil {
		return err
	}
	width := 0
	if o.All {
		width = machineWidth(j.Events)
	}
	for _, e := range j.Events {
		if c.format() == "json" {
			err = c.jsonLine(e)
		} else {
			err = c.printf("%s\n", c.line.rewriteCommands(journalLine(e, time.Local, width), ""))
		}
		if err != nil {
			return err
		}
	}
	for _, m := range j.Missing {
		c.logf("missing: %s: %s", printable(m.Name), printable(m.Why))
	}
	return nil
}

// readJournal reads the directory, if one is given. Otherwise it asks the node. If no node responds, it tries
// the directory that usually belongs to the socket.
func (c *call) readJournal(dir string, o node.JournalOptions) (node.Journal, error) {
	if dir != "" {
		return node.ReadJournal(dir, o.Since)
	}
	ctx, cancel, err := c.withTimeout()
	if err != nil {
		return node.Journal{}, err
	}
	defer cancel()
	j, err := c.remote().Journal(ctx, o)
	if !errors.Is(err, node.ErrSocket) || errors.Is(err, fs.ErrPermission) {
		return j, c.dialError(ctx, "read the journal", err)
	}
	dir = c.guessDataDir()
	j, err = node.ReadJournal(dir, o.Since)
	switch {
	case errors.Is(err, fs.ErrPermission):
		return j, err
	case err != nil:
		return j, failure(codeError, "no node answers on "+c.socket(), "it is stopped, and "+dir+" has no journal",
			"name the node's data directory with --data-dir, or its socket with --socket")
	case o.All:
		j.Missing = []node.MissingMachine{{Name: "all other machines", Why: "a stopped node cannot ask them; run this command on one that runs"}}
	}
	c.logf("no node answers on %s; this is the journal in %s", printable(c.socket()), printable(dir))
	return j, nil
}

// guessDataDir returns the directory that usually belongs to the socket.
func (c *call) guessDataDir() string {
	if c.socket() == DefaultSocket {
		return defaultDataDir
	}
	return filepath.Dir(c.socket())
}

// machineWidth returns the width of the column of machines.
func machineWidth(all []node.Event) (width int) {
	for _, e := range all {
		width = max(width, utf8.RuneCountInString(printable(e.Machine)))
	}
	return min(width, 32)
}

// journalLine formats an event with its date. If width is 0, it leaves out the machine.
func journalLine(e node.Event, zone *time.Location, width int) string {
	line := e.Time.In(zone).Format(time.DateTime+".000") + "  "
	if width > 0 {
		line += fmt.Sprintf("%-*s  ", width, printable(e.Machine))
	}
	return strings.TrimRight(line+eventText(e), ": ") // a report may lack the text
}
