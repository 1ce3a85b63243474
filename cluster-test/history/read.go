package history

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

const suffix = ".jsonl"

func path(dir, name string) string { return filepath.Join(dir, name+suffix) }

// Read merges all histories in dir, in the order in which operations began.
func Read(dir string) ([]Op, error) { return read(dir, func([]byte) bool { return true }) }

// Skim is like Read, but of the operations of recipes it returns only finished ones that keep accepts. It
// decodes no others. So it takes little from nodes that still run, whose disks and network the reader serves.
func Skim(dir string, keep func(recipe string, call, end int64) bool) ([]Op, error) {
	return read(dir, func(line []byte) bool {
		head, rest, _ := bytes.Cut(line, []byte(`"call":`)) // in a text, quotes are escaped
		_, recipe, ok := bytes.Cut(head, []byte(`"recipe":"`))
		if !ok {
			return true
		}
		recipe, _, _ = bytes.Cut(recipe, []byte(`"`))
		call, rest := number(rest)
		rest, ok = bytes.CutPrefix(rest, []byte(`,"return":`))
		end, _ := number(rest)
		return ok && keep(string(recipe), call, end)
	})
}

func number(text []byte) (n int64, rest []byte) {
	rest = bytes.TrimLeft(text, "0123456789")
	n, _ = strconv.ParseInt(string(text[:len(text)-len(rest)]), 10, 64)
	return n, rest
}

func read(dir string, wanted func(line []byte) bool) ([]Op, error) {
	files, err := filepath.Glob(path(dir, "*"))
	if err != nil {
		return nil, err
	}
	var all []Op
	for _, f := range files {
		text, err := os.ReadFile(f)
		if err != nil {
			return nil, fmt.Errorf("read a history: %w", err)
		}
		ops, err := parse(strings.TrimSuffix(filepath.Base(f), suffix), text, wanted)
		if err != nil {
			return nil, fmt.Errorf("read the history %s: %w", f, err)
		}
		all = append(all, ops...)
	}
	slices.SortFunc(all, func(a, b Op) int {
		return cmp.Or(cmp.Compare(a.Call, b.Call), cmp.Compare(a.Process, b.Process), cmp.Compare(a.ID, b.ID))
	})
	return all, nil
}

// Of returns what concerns one recipe: what was done with it, and what happened
// to all.
func Of(h []Op, recipe string) (some []Op) {
	for _, o := range h {
		if o.Recipe == recipe || o.Recipe == "" {
			some = append(some, o)
		}
	}
	return some
}

// parse takes the last line of each operation: the one with its end, if there is
// one. It ignores a line that a killed process left unfinished.
func parse(process string, text []byte, wanted func(line []byte) bool) ([]Op, error) {
	var ops []Op
	at := map[int64]int{}
	for n := 1; ; n++ {
		line, rest, whole := bytes.Cut(text, []byte("\n"))
		if !whole {
			return ops, nil
		}
		if text = rest; !wanted(line) {
			continue
		}
		var o Op
		if err := json.Unmarshal(line, &o); err != nil {
			return nil, fmt.Errorf("line %d: %w", n, err)
		}
		o.Process = process
		if i, ok := at[o.ID]; ok {
			ops[i] = o
			continue
		}
		at[o.ID] = len(ops)
		ops = append(ops, o)
	}
}
