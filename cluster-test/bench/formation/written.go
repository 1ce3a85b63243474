package formation

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/node"
)

// Written measures what three nodes that nobody uses write to their disks, by the kernel's
// statistics, and reports the one that writes most.
func Written(ctx context.Context, settle, window time.Duration, say func(format string, args ...any)) ([]figure.Row, error) {
	s, end, err := newSite(ctx, say)
	if err != nil {
		return nil, err
	}
	defer end()
	t, err := s.formed(ctx)
	if err != nil {
		return nil, err
	}
	defer t.end()
	say("three nodes are ready, and left alone for %v", settle)
	if err := pause(ctx, settle); err != nil {
		return nil, err
	}
	before, err := t.written()
	if err != nil {
		return nil, err
	}
	if err := pause(ctx, window); err != nil {
		return nil, err
	}
	after, err := t.written()
	if err != nil {
		return nil, err
	}
	most := 0.0
	for i := range after {
		say("%s wrote %.0f KB in %v, and %.0f KB before", t.nodes[i].Name, (after[i]-before[i])/1e3, window, before[i]/1e3)
		most = max(most, after[i]-before[i])
	}
	return []figure.Row{figure.AtMost("idle node of three, written to disk", most/1e6*float64(24*time.Hour/window), "MB a day", 10, fmt.Sprintf("by %v", window))}, nil
}

// Wear measures what a node of three writes to its disk for each small put, if they come one at a time and if
// they come in a stream. The file system's own journal is not counted.
func Wear(ctx context.Context, window time.Duration, say func(format string, args ...any)) (rows []figure.Row, err error) {
	s, end, err := newSite(ctx, say)
	if err != nil {
		return nil, err
	}
	defer end()
	t, err := s.formed(ctx)
	if err != nil {
		return nil, err
	}
	defer t.end()
	c, err := node.Dial(ctx, t.nodes[0].Socket())
	if err != nil {
		return nil, err
	}
	defer c.Close(ctx)
	for _, rate := range []int{1, 100} {
		before, err := t.written()
		puts := rate * int(window/time.Second)
		for i, began := 0, time.Now(); i < puts && err == nil; i++ {
			if _, err = c.Etcd().Put(ctx, fmt.Sprint("key/", i%100), strings.Repeat("v", 100)); err == nil {
				err = pause(ctx, time.Until(began.Add(time.Duration(i+1)*time.Second/time.Duration(rate))))
			}
		}
		if err != nil {
			return nil, err
		}
		after, err := t.written()
		if err != nil {
			return nil, err
		}
		most := 0.0
		for i := range after {
			most = max(most, after[i]-before[i])
		}
		rows = append(rows, figure.Print(fmt.Sprintf("written to disk for a put of 100 bytes, at %d a second", rate), most/1024/float64(puts), "KiB"))
	}
	return rows, nil
}

// written is how many bytes each node has had written to a disk.
func (t *trio) written() (all []float64, err error) {
	for _, b := range t.nodes {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", b.Pid()))
		if err != nil {
			return nil, err
		}
		_, rest, _ := strings.Cut(string(text), "\nwrite_bytes: ")
		n, _, _ := strings.Cut(rest, "\n")
		v, err := strconv.ParseFloat(n, 64)
		if err != nil {
			return nil, fmt.Errorf("read the books of process %d: %w", b.Pid(), err)
		}
		all = append(all, v)
	}
	return all, nil
}
