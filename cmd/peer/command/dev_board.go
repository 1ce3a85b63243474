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
	w          io.Writer
	columns    func() int // the terminal's width; nil if the output is not a terminal
	drawnLines int        // how many lines of the table are on the terminal
	lastRows   []row
}

// A row is one node.
type row struct{ name, process, pid, status string }

func newBoard(w io.Writer) *board {
	b := &board{w: w}
	if f, ok := w.(*os.File); ok && terminalWidth(f) > 0 {
		b.columns = func() int { return terminalWidth(f) }
	}
	return b
}

// printMessage prints a message above the table, where redrawing does not erase it.
func (b *board) printMessage(text string) {
	b.erase()
	fmt.Fprintln(b.w, strings.TrimRight(text, "\n"))
	b.draw()
}

// update shows what has changed. Errors are ignored: the nodes keep running if the output is closed.
func (b *board) update(now []row) {
	if slices.Equal(now, b.lastRows) {
		return
	}
	before := b.lastRows
	b.lastRows = now
	if b.columns != nil {
		b.erase()
		b.draw()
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

func (b *board) erase() {
	if b.drawnLines > 0 {
		fmt.Fprintf(b.w, "\x1b[%dA\x1b[J", b.drawnLines)
	}
	b.drawnLines = 0
}

func (b *board) draw() {
	if b.columns == nil || b.lastRows == nil {
		return
	}
	var text strings.Builder
	t := newTable(&text)
	fmt.Fprintln(t, "\nNODE\tPROCESS\tPID\tSTATUS")
	for _, r := range b.lastRows {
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
		b.drawnLines++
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
		case n.status.Version == 0:
			r.status = "starting"
		case n.pollErr != nil:
			r.status = "does not answer"
		default:
			r.status = headline(n.status)
			if p := withoutMissing(n.status.Problems); len(p) > 0 && n.status.Phase == node.Running {
				r.status += "; problem: " + printable(p[0].What)
			}
		}
		out[i] = r
	}
	return out
}

const (
	pollInterval = 200 * time.Millisecond // the interval between two polls of a node's status
	pollTimeout  = 2 * time.Second        // the timeout of one poll: the polled node may have to wait for a paused node
)

// pollStatus polls a node's status.
func (f *fleet) pollStatus(ctx context.Context, n *devNode) {
	t := time.NewTicker(pollInterval)
	defer t.Stop()
	for {
		attemptCtx, cancel := context.WithTimeout(ctx, pollTimeout)
		s, err := node.Remote{Socket: n.socket()}.Status(attemptCtx)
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

func (f *fleet) handlePoll(r pollResult) {
	r.n.pollErr = r.err
	if r.err == nil {
		r.n.status = r.status
	}
	if f.ready || f.stopping {
		return
	}
	for _, n := range f.nodes {
		if n.state != "running" || n.pollErr != nil || n.status.Phase != node.Running || !n.status.Quorum {
			return
		}
	}
	f.ready = true
	f.board.update(f.rows())
	f.board.printMessage(f.welcome())
}

func (f *fleet) welcome() string {
	stopHint := "Ctrl-C stops them all and leaves nothing behind"
	if f.c.flags.String("dir") != "" {
		stopHint = "Ctrl-C stops them all; the data stays in " + f.dir
	}
	var b strings.Builder
	fmt.Fprintf(&b, "ready in %v\n\ntry, in another terminal:\n\n", time.Since(f.startedAt).Round(time.Millisecond))
	fmt.Fprintf(&b, "   %s\n", exportSocket(f.nodes[0].socket(), f.c.app.Name))
	for _, words := range []string{"status", firstCommand()} {
		fmt.Fprintf(&b, "   %s\n", f.c.commandText(words))
	}
	fmt.Fprintf(&b, "   %s\n", f.c.commandText("dev kill n2 --dir "+problem.ShellQuote(f.dir)))
	fmt.Fprintf(&b, "   %s\n", f.c.commandText("dev restart n2 --dir "+problem.ShellQuote(f.dir)))
	fmt.Fprintf(&b, "\n%s\n", stopHint)
	return b.String()
}
