package host

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/quorate/quorate/cluster-test/writer"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// writerArg makes a program that calls Main a writer.
const writerArg = "writer-child"

// Main is a writer or a product, if this process was started as one. It does not return then.
func Main() {
	if len(os.Args) == 3 && os.Args[1] == productArg {
		if err := product(os.Args[2]); err != nil {
			fmt.Fprintln(os.Stderr, productArg, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	if len(os.Args) != 4 || os.Args[1] != writerArg {
		return
	}
	budget, err := time.ParseDuration(os.Args[3])
	if err != nil {
		fmt.Fprintln(os.Stderr, writerArg, err)
		os.Exit(2)
	}
	write("/run/peer/peer.sock", os.Args[2], budget)
	os.Exit(0)
}

// write writes one key after the other through the node of this box, as a product does, until its
// input ends. It prints the note of each write as a line of JSON.
func write(socket, prefix string, budget time.Duration) {
	var c *recipes.Client
	out := json.NewEncoder(os.Stdout)
	report := func(w writer.Write) { out.Encode(w) }
	w := writer.Start(writer.Config{Every: 5 * time.Millisecond, MaxInFlight: 1, OnWrite: report, Put: func(_ context.Context, n int) error {
		for until := time.Now().Add(budget); ; time.Sleep(10 * time.Millisecond) {
			if err := put(&c, socket, fmt.Sprint(prefix, n), until); err == nil || time.Now().After(until) {
				return err
			}
		}
	}})
	io.Copy(io.Discard, os.Stdin)
	w.Stop(2 * budget)
	if c != nil {
		c.Close(context.Background())
	}
}

// put keeps its client over restarts of the node.
func put(c **recipes.Client, socket, key string, until time.Time) error {
	ctx, cancel := context.WithDeadline(context.Background(), until)
	defer cancel()
	if *c == nil {
		var err error
		if *c, err = node.Dial(ctx, socket); err != nil {
			return err
		}
	}
	_, err := (*c).Etcd().Put(ctx, key, key)
	return err
}

// A Writer is a program on a host that writes all the time.
type Writer struct {
	Prefix string // of its keys; the rest is their number, from 1 on

	end  io.Closer
	done chan struct{}

	mu  sync.Mutex
	log writer.Log
}

// Write begins to write on the host, and tries each write for that long before it
// counts as failed. The running program must call Main, and lie in the directory
// that New was given, as program.
func (h *Host) Write(ctx context.Context, program, prefix string, budget time.Duration) (*Writer, error) {
	w := &Writer{Prefix: prefix, done: make(chan struct{})}
	cmd := h.Command(ctx, "exec ./"+program+" "+writerArg+" "+prefix+" "+budget.String())
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	cmd.Stderr = os.Stderr
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	w.end = in
	go func() {
		defer close(w.done)
		for lines := bufio.NewScanner(out); lines.Scan(); {
			w.note(lines.Bytes())
		}
		cmd.Wait() // how a power cut ends it says nothing
	}()
	return w, nil
}

func (w *Writer) note(line []byte) {
	var note writer.Write
	if json.Unmarshal(line, &note) != nil {
		return // the half of a line that a power cut left
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.log = append(w.log, note)
}

// End ends the writer, if the host did not.
func (w *Writer) End() {
	w.end.Close()
	<-w.done
}

// Seen is what the writer has tried so far: how often, what failed and why, and
// the longest that one took.
func (w *Writer) Seen() (writes int, failed []string, slowest time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, note := range w.log {
		if note.Error != "" {
			failed = append(failed, fmt.Sprintf("%s%d: %s", w.Prefix, note.N, note.Error))
		}
	}
	return len(w.log), failed, w.log.Slowest(time.Unix(0, 0))
}

// Lost returns the acknowledged keys that are not in has.
func (w *Writer) Lost(has map[string]bool) (lost []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, note := range w.log.Acked() {
		if key := fmt.Sprint(w.Prefix, note.N); !has[key] {
			lost = append(lost, key)
		}
	}
	return lost
}
