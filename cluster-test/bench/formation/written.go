package formation

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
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
