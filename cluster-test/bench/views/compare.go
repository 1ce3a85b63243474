//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"

	"github.com/quorate/quorate/cluster-test/bench/figure"
)

// A process has one store; see childArg.
type process struct {
	store string
	cmd   *exec.Cmd
	in    io.WriteCloser
	out   io.Reader
	costs map[string][]float64 // by operation; one for each round
}

func startProcess(ctx context.Context, shape, store string) (*process, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	p := &process{store: store, cmd: exec.CommandContext(ctx, self, childArg, shape, store), costs: map[string][]float64{}}
	p.cmd.Stderr = os.Stderr
	if p.in, err = p.cmd.StdinPipe(); err != nil {
		return nil, err
	}
	if p.out, err = p.cmd.StdoutPipe(); err != nil {
		return nil, err
	}
	return p, p.cmd.Start()
}

func (p *process) measure(op string) error {
	var cost float64
	_, err := fmt.Fprintln(p.in, op)
	if err == nil {
		_, err = fmt.Fscanln(p.out, &cost)
	}
	if err != nil {
		return fmt.Errorf("%s, %s: %w", p.store, op, err)
	}
	p.costs[op] = append(p.costs[op], cost)
	return nil
}

func (p *process) median(op string) float64 { return figure.Median(slices.Clone(p.costs[op])) }

// compareStores lets the stores take short turns in a random order, each in a process of its own.
func compareStores[T any](ctx context.Context, s shape[T], rounds int) (rows []figure.Row, err error) {
	var all []*process
	byName := map[string]*process{}
	for _, store := range []string{quorate, goMemdb, stateDB, sharingIndexer, copyingIndexer} {
		p, startErr := startProcess(ctx, s.name, store)
		if startErr != nil {
			return nil, startErr
		}
		defer func() { err = errors.Join(err, p.in.Close(), p.cmd.Wait()) }()
		all, byName[store] = append(all, p), p
	}
	ours, peers := all[0], all[1:]
	for round := range 1 + rounds {
		for _, op := range []string{opMemory, opGet, opPage, opChange, opCollect} {
			for _, i := range rand.Perm(len(all)) {
				if err := all[i].measure(op); err != nil {
					return nil, err
				}
				if round == 0 { // it only grows the heap
					clear(all[i].costs)
				}
			}
		}
	}
	if err := ours.measure(opOldView); err != nil {
		return nil, err
	}

	within := func(op, unit string, peer *process, limit float64) figure.Row {
		var ratios []float64
		for round, theirs := range peer.costs[op] {
			ratios = append(ratios, ours.costs[op][round]/theirs)
		}
		return figure.Within(s.name+": "+op, ours.median(op), peer.median(op), figure.Median(ratios), unit, limit, peer.store)
	}
	fastest := slices.MinFunc(peers, func(a, b *process) int { return cmp.Compare(a.median(opPage), b.median(opPage)) })
	rows = []figure.Row{
		within(opPage, "µs", cmp.Or(byName[s.pagePeer], fastest), s.pageLimit),
		within(opGet, "µs", byName[copyingIndexer], s.getLimit),
		within(opChange, "µs", byName[stateDB], s.changeLimit),
		within(opMemory, "bytes", byName[sharingIndexer], 1.25),
		figure.AtMost(s.name+": "+opOldView, ours.median(opOldView)/1000, "ms", 100, ""),
	}
	for _, op := range []string{opPage, opGet, opChange} {
		for _, peer := range peers {
			rows = append(rows, figure.Print(fmt.Sprintf("%s, %s: %s", s.name, peer.store, op), ours.median(op), "µs").Beside(peer.median(op)))
		}
	}
	return rows, nil
}
