//go:build linux

package main

import (
	"bufio"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"runtime/debug"

	"github.com/quorate/quorate/cluster-test/bench/figure"
)

// childArg, followed by a shape and a store, makes this program one store's process. It reads the name of an operation from
// each line, and prints its cost.
const childArg = "child"

// The operations. A cost is CPU time in µs, unless the comment has another unit.
const (
	opMemory  = "memory" // bytes for a row
	opGet     = "get"
	opPage    = "page of 50"
	opChange  = "change"
	opOldView = "first page of a view 2,000 changes old" // only for Quorate
	opCollect = "collect"                                // it ends a round, and costs nothing
)

// How often a turn repeats an operation.
const gets, pages, changes = 50_000, 2000, 2000

// A meter measures a store. The collector is off meanwhile, since it would run in some turns and not in others. Each
// allocated byte is charged its share of a collection at GOGC=100 instead.
type meter struct{ collectPerByte float64 }

func memStats() (m runtime.MemStats) {
	runtime.ReadMemStats(&m)
	return m
}

// collect runs the collector, and returns the size of the live heap.
func (m *meter) collect() float64 {
	runtime.GC() // the next one has nothing to sweep
	began := figure.OwnProcessorTime()
	runtime.GC()
	live := float64(memStats().HeapAlloc)
	m.collectPerByte = figure.Microseconds(figure.OwnProcessorTime()-began) / live
	return live
}

// measure returns the cost of one of n calls.
func (m *meter) measure(n int, do func(i int)) float64 {
	allocated, began := memStats().TotalAlloc, figure.OwnProcessorTime()
	for i := range n {
		do(i)
	}
	used := figure.Microseconds(figure.OwnProcessorTime() - began)
	return (used + float64(memStats().TotalAlloc-allocated)*m.collectPerByte) / float64(n)
}

func draw[V any](n, among int, value func(int) V) []V {
	values := make([]V, n)
	for i := range values {
		values[i] = value(rand.N(among))
	}
	return values
}

func expect(got, want int) {
	if got != want {
		panic(fmt.Sprintf("a store has returned %d, not %d", got, want))
	}
}

func serveStore[T any](s shape[T], name string) {
	writes := make([]write, tableRows)
	for i := range writes {
		writes[i] = s.write(i, 0)
	}
	var m meter
	var ours *fedTable[T]
	var st store
	switch name {
	case quorate:
		ours = newFedTable(context.Background(), s)
		st = ours.store(context.Background())
	case goMemdb:
		st = s.newMemdb()
	case stateDB:
		st = s.newStateDB()
	default:
		st = s.newIndexer(name == copyingIndexer)
	}
	empty := m.collect()
	st.load(writes)
	for _, w := range writes {
		st.get(w.key)
	}
	memory := (m.collect() - empty) / tableRows
	debug.SetGCPercent(-1)
	version := 0
	drawChanges := func() []write {
		version++
		return draw(changes, tableRows, func(i int) write { return s.write(i, version) })
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var cost float64
		switch lines.Text() {
		case opMemory:
			cost = memory
		case opGet:
			keys := draw(gets, tableRows, keyOf)
			cost = m.measure(gets, func(i int) { expect(st.get(keys[i]), frameRate) })
		case opPage:
			wanted := draw(pages, sites, siteOf)
			cost = m.measure(pages, func(i int) { expect(st.page(wanted[i]), pageRows) })
		case opChange:
			changed := drawChanges()
			cost = m.measure(changes, func(i int) { st.apply(changed[i]) })
		case opOldView:
			old := ours.send(s.write(0, version)) // no query has used it yet
			for _, w := range drawChanges() {
				st.apply(w)
			}
			cost = m.measure(1, func(int) { expect(ours.newestOf(old, siteOf(0)), pageRows) })
		case opCollect:
			m.collect()
		}
		fmt.Println(cost)
	}
	runtime.KeepAlive(writes) // they are part of the empty heap
}
