package main

import (
	"bufio"
	"context"
	"fmt"
	"os/exec"
	"strings"
	"sync"
	"time"
)

// writerScript inserts 1, 2, 3, … into whichever server takes writes, and prints each number that was
// acknowledged. A commit with a notice was cancelled while it waited for the standby, and promises nothing.
const writerScript = `
import itertools, sys, time, psycopg2
ports, db = sys.argv[1:], None
for n in itertools.count(1):
    time.sleep(0.02)
    try:
        if db is None:
            db = psycopg2.connect(host=",".join("127.0.0.1" for _ in ports), port=",".join(ports), user="postgres",
                                  connect_timeout=2, target_session_attrs="read-write")
            db.autocommit = True
            db.cursor().execute("create table if not exists numbers (n int primary key)")
        del db.notices[:]
        db.cursor().execute("insert into numbers values (%s)", (n,))
        if not db.notices:
            print(n, flush=True)
    except psycopg2.Error:
        db = None
        time.sleep(0.05)
`

type row struct {
	number string
	at     time.Time
}

// A writer writes rows all the time, and notes those that were acknowledged.
type writer struct {
	cmd  *exec.Cmd
	done chan struct{}

	mu   sync.Mutex
	rows []row
}

func startWriter(log string, ports ...int) (*writer, error) {
	w := &writer{cmd: exec.Command("/usr/bin/python3", "-c", writerScript), done: make(chan struct{})}
	for _, port := range ports {
		w.cmd.Args = append(w.cmd.Args, fmt.Sprint(port))
	}
	out, err := w.cmd.StdoutPipe()
	if err == nil {
		err = startLogged(w.cmd, log)
	}
	if err != nil {
		return nil, err
	}
	go func() {
		defer close(w.done)
		for lines := bufio.NewScanner(out); lines.Scan(); {
			w.mu.Lock()
			w.rows = append(w.rows, row{lines.Text(), time.Now()})
			w.mu.Unlock()
		}
	}()
	return w, nil
}

func (w *writer) stop() {
	w.cmd.Process.Kill()
	<-w.done
	w.cmd.Wait()
}

func (w *writer) acknowledged() []row {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.rows
}

// awaitWrite waits for a row that is acknowledged after that time.
func (w *writer) awaitWrite(ctx context.Context, after time.Time) error {
	return await(ctx, "a row is written", func() bool {
		rows := w.acknowledged()
		return len(rows) > 0 && rows[len(rows)-1].at.After(after)
	})
}

// longestGap is the longest time without a write that ended after since.
func (w *writer) longestGap(since time.Time) (longest time.Duration) {
	rows := w.acknowledged()
	for i := 1; i < len(rows); i++ {
		if rows[i].at.After(since) {
			longest = max(longest, rows[i].at.Sub(rows[i-1].at))
		}
	}
	return longest.Round(10 * time.Millisecond)
}

// check returns errBroken unless the server on that port has all rows that were acknowledged.
func (w *writer) check(ctx context.Context, port int) (acknowledged int, err error) {
	rows := w.acknowledged()
	out, err := output(ctx, "psql", "-XAt", "-h", "127.0.0.1", "-p", fmt.Sprint(port), "-U", "postgres", "-c", "select n from numbers")
	if err != nil {
		return 0, err
	}
	there := map[string]bool{}
	for number := range strings.FieldsSeq(out) {
		there[number] = true
	}
	lost := 0
	for _, r := range rows {
		if !there[r.number] {
			lost++
		}
	}
	if lost > 0 {
		return len(rows), fmt.Errorf("%w: %d of %d acknowledged rows are lost", errBroken, lost, len(rows))
	}
	return len(rows), nil
}
