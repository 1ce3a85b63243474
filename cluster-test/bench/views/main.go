//go:build linux

// Views measures the views of a table beside go-memdb, statedb and client-go's Indexer, beside a read from stock etcd,
// the delay of a reconciler, and the cost of Derive:
//
//	cd cluster-test && go run ./bench/views [-only REGEXP] [-rounds 5]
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
)

func main() {
	if len(os.Args) == 4 && os.Args[1] == childArg {
		if os.Args[2] == flatShape.name {
			serveStore(flatShape, os.Args[3])
		} else {
			serveStore(nestedShape, os.Args[3])
		}
		return
	}
	only := flag.String("only", "", "measure the parts that match: flat, nested, reads, delay, derive")
	rounds := flag.Int("rounds", 5, "turns of each store in the parts flat and nested")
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

func run(ctx context.Context, only *regexp.Regexp, rounds int) (rows []figure.Row, err error) {
	for _, p := range []struct {
		name    string
		measure func(context.Context) ([]figure.Row, error)
	}{
		{"reads", measureReads},
		{"delay", measureDelay},
		{"derive", measureDerive},
		{"flat", func(ctx context.Context) ([]figure.Row, error) { return compareStores(ctx, flatShape, rounds) }},
		{"nested", func(ctx context.Context) ([]figure.Row, error) { return compareStores(ctx, nestedShape, rounds) }},
	} {
		if !only.MatchString(p.name) {
			continue
		}
		log.Printf("%s; load %s", p.name, figure.Load())
		some, err := p.measure(ctx)
		if rows = append(rows, some...); err != nil {
			return rows, fmt.Errorf("%s: %w", p.name, err)
		}
	}
	return rows, nil
}

// must is for the calls of in-memory stores, which fail only by a mistake of this program.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
