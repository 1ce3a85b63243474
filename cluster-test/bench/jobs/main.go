//go:build linux

// Jobs measures the queue beside River on PostgreSQL and asynq on Redis. It needs Debian's postgresql and
// redis-server, and starts its own servers on loopback, with their data in the temporary directory:
//
//	cd cluster-test && go run ./bench/jobs [-only REGEXP] [-rounds 3]
//
// It is a program of its own, so that the other benchmarks do not link these libraries.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"regexp"
	"syscall"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/rig"
)

func main() {
	if len(os.Args) == 3 && os.Args[1] == workerArg {
		if err := serveWorker(os.Args[2]); err != nil {
			log.Fatal(err)
		}
		return
	}
	only := flag.String("only", "", "measure the parts that match: rates, memory, kill")
	rounds := flag.Int("rounds", 3, "turns of each system in the part rates")
	flag.Parse()
	pattern, err := regexp.Compile(*only)
	if err != nil || *rounds < 1 || flag.NArg() > 0 {
		flag.Usage()
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	rows, err := run(ctx, pattern, *rounds)
	stop()
	if err = errors.Join(err, figure.Table(os.Stdout, rows)); err != nil {
		log.Fatal(err)
	}
}

// A part measures on systems that are started for it alone.
type part struct {
	name    string
	setups  []setup
	measure func([]*system) ([]figure.Row, error)
}

func run(ctx context.Context, only *regexp.Regexp, rounds int) (rows []figure.Row, err error) {
	for _, p := range []part{
		{"rates", []setup{oneNode, riverAlone, asynqSynced, asynqDefault, threeNodes, riverStandby},
			func(all []*system) ([]figure.Row, error) { return measureRates(all, rounds) }},
		{"memory", []setup{threeNodes, riverAlone, asynqSynced}, measureMemory},
		{"kill", []setup{threeNodes, riverAlone, asynqSynced}, measureKill},
	} {
		if !only.MatchString(p.name) {
			continue
		}
		log.Printf("%s; load %s", p.name, figure.Load())
		some, err := p.run(ctx)
		rows = append(rows, some...)
		if err != nil {
			return rows, fmt.Errorf("%s: %w", p.name, err)
		}
	}
	return rows, nil
}

func (p part) run(ctx context.Context) ([]figure.Row, error) {
	all := make([]*system, len(p.setups))
	for i, s := range p.setups {
		all[i] = &system{setup: s, ctx: ctx}
		defer all[i].close()
	}
	if err := rig.All(all, func(s *system) error { return s.explain(s.start()) }); err != nil {
		return nil, err
	}
	syscall.Sync() // or the first turn would pay for the servers' new files
	return p.measure(all)
}
