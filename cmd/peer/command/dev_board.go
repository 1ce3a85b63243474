package command

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node"
)

// A board shows the nodes. On a terminal it is a live table below the messages. Otherwise
// it prints a line for each change.
type board struct {
	w       io.Writer
	columns func() int // the terminal's width; nil if the output is not a terminal
	shown   int        // how many lines of the table are on the terminal
	was     []row
}

// A row is one node.
type row struct{ name, process, pid, status string }

func newBoard(w io.Writer) *board {
	b := &board{w: w}
	if f, ok := w.(*os.File); ok && columns(f) > 0 {
		b.columns = func() int { return columns(f) }
	}
	return b
}

// say prints a message above the table, where redrawing does not erase it.
func (b *board) say(text string) {
	b.wipe()
	fmt.Fprintln(b.w, strings.TrimRight(text, "\n"))
	b.paint()
}

// rows shows what has changed. Errors are ignored: the nodes keep running if the output is closed.
func (b *board) rows(now []row) {
	if slices.Equal(now, b.was) {
		return
	}
	before := b.was
	b.was = now
	if b.columns != nil {
		b.wipe()
		b.paint()
		return
	}
	for i, r := range now {
		if before == nil || r.process != before[i].process || r.status != before[i].status {
			fmt.Fprintf(b.w, "%s: %s\n", r.name, r.text())
		}
	}
}

func (r row) text() string {
	if r.status == "" {
		return r.process
	}
	return r.process + ", " + r.status
}

func (b *board) wipe() {
	if b.shown > 0 {
		fmt.Fprintf(b.w, "\x1b[%dA\x1b[J", b.shown)
	}
	b.shown = 0
}

func (b *board) paint() {
	if b.columns == nil || b.was == nil {
		return
	}
	var text strings.Builder
	t := newTable(&text)
	fmt.Fprintln(t, "\nNODE\tPROCESS\tPID\tSTATUS")
	for _, r := range b.was {
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\n", r.name, r.process, r.pid, r.status)
	}
	t.Flush()
	width := b.columns()
	var out strings.Builder
	for line := range strings.Lines(text.String()) {
		line = strings.TrimSuffix(line, "\n")
		if runes := []rune(line); width > 0 && len(runes) > width {
			line = string(runes[:width]) // a line that wraps would not be erased completely on a redraw
		}
		out.WriteString(line + "\n")
		b.shown++
	}
	io.WriteString(b.w, out.String())
}

// withoutMissing returns ps without the problems about missing members, since headline already names those members.
func withoutMissing(ps []node.Problem) []node.Problem {
	return slices.DeleteFunc(slices.Clone(ps), func(p node.Problem) bool {
		return p.Code == "voter-missing" || p.Code == "learner-missing"
	})
}

// rows returns the board's row for each node.
func (f *fleet) rows() []row {
	out := make([]row, len(f.nodes))
	for i, n := range f.nodes {
		r := row{name: n.name, process: n.state, pid: "-"}
		if n.cmd != nil {
			r.pid = strconv.Itoa(n.cmd.Process.Pid)
		}
		switch {
		case n.cmd == nil || n.state != "running":
		case n.seen.Version == 0:
			r.status = "starting"
		case n.fault != nil:
			r.status = "does not answer"
		default:
			r.status = headline(n.seen)
			if p := withoutMissing(n.seen.Problems); len(p) > 0 && n.seen.Phase == node.Running {
				r.status += "; problem: " + plain(p[0].What)
			}
		}
		out[i] = r
	}
	return out
}

const (
	pollPeriod  = 200 * time.Millisecond // the interval between two polls of a node's status
	pollTimeout = 2 * time.Second        // the timeout of one poll: the polled node may have to wait for a paused node
)

// watch polls a node's status.
func (f *fleet) watch(ctx context.Context, n *devNode) {
	t := time.NewTicker(pollPeriod)
	defer t.Stop()
	for {
		try, cancel := context.WithTimeout(ctx, pollTimeout)
		s, err := node.Remote{Socket: n.socket()}.Status(try)
		cancel()
		select {
		case <-ctx.Done():
			return
		case f.polls <- pollResult{n, s, err}:
		}
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
	}
}

func (f *fleet) notePoll(l pollResult) {
	l.n.fault = l.err
	if l.err == nil {
		l.n.seen = l.status
	}
	if f.ready || f.ending {
		return
	}
	for _, n := range f.nodes {
		if n.state != "running" || n.fault != nil || n.seen.Phase != node.Running || !n.seen.Quorum {
			return
		}
	}
	f.ready = true
	f.board.rows(f.rows())
	f.board.say(f.welcome())
}

func (f *fleet) welcome() string {
	kept := "Ctrl-C stops them all and leaves nothing behind"
	if f.c.flags.String("dir") != "" {
		kept = "Ctrl-C stops them all; the data stays in " + f.dir
	}
	var b strings.Builder
	fmt.Fprintf(&b, "ready in %v\n\ntry, in another terminal:\n\n", time.Since(f.begin).Round(time.Millisecond))
	fmt.Fprintf(&b, "   export PEER_SOCKET=%s%s\n", problem.Word(f.nodes[0].socket()), pathWord(f.c.app.Name))
	for _, words := range []string{"status", "lock demo -- sleep 30"} {
		fmt.Fprintf(&b, "   %s\n", f.c.self(words))
	}
	fmt.Fprintf(&b, "   %s\n", f.c.self("dev kill n2 --dir "+problem.Word(f.dir)))
	fmt.Fprintf(&b, "   %s\n", f.c.self("dev restart n2 --dir "+problem.Word(f.dir)))
	fmt.Fprintf(&b, "\n%s\n", kept)
	return b.String()
}
