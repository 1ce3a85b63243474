package recipes

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/tableform"
	"github.com/quorate/quorate/internal/wait"
)

var errNoTable = errors.New("the cluster has never had the table")

// existingLoop looks for traces without a row, whenever a part has moved here.
func (l *reconcileLoop[T]) existingLoop() {
	for failed := 0; ; {
		select {
		case <-l.partAdded:
		case <-l.ctx.Done():
			return
		}
		var keys []string
		result := l.call(l.ctx, true, func(ctx context.Context) (err error) { keys, err = l.Existing(ctx); return err })
		if result.err == nil {
			result.err, result.cause = l.adoptTraces(keys), context.Cause(l.ctx)
		}
		if pause, again := l.recordResult(rowFailure{}, "(Existing)", result, &failed); again {
			wait.Sleep(l.ctx, pause)
			wait.Signal(l.partAdded)
		}
	}
}

// adoptTraces asks for the removal of the keys without a row. It leaves out those that may be the trace of another row.
func (l *reconcileLoop[T]) adoptTraces(keys []string) (err error) {
	view := l.table.View(l.ctx) // a trace may be newer than the cache
	if view.err != nil {
		return view.err
	}
	l.locked(l.advanceLocked)
	rows := view.state.Data.keysSnapshot
	spellings := sync.OnceValue(func() map[string]string { return l.otherSpellings(rows) })
	for _, key := range keys {
		if rows.get(l.table.prefix+key) != nil {
			continue
		}
		if row, isTaken := spellings()[strings.ToLower(strings.TrimSuffix(key, "/"))]; isTaken {
			err = optionError(fmt.Sprintf("the removal of %q", key), fmt.Sprintf("it may be the trace of row %q", row),
				"let Existing return each key exactly as its row has it, or remove this trace by hand")
		} else {
			l.locked(func() { l.adoptLocked(l.table.prefix + key) })
		}
	}
	return err
}

// otherSpellings maps each row's key and its parent directories, in lower case, to that key.
func (l *reconcileLoop[T]) otherSpellings(rows keysSnapshot) map[string]string {
	spellings := map[string]string{"": ""}
	rows.tree.Ascend(func(e keyEntry) bool {
		key := l.rowKey(e.key)
		for name := strings.ToLower(key); name != ""; name = name[:max(strings.LastIndexByte(name, '/'), 0)] {
			spellings[name] = key
		}
		return true
	})
	return spellings
}

// remove calls Remove, unless this cluster has never had the table.
func (l *reconcileLoop[T]) remove(ctx context.Context, key string, hadRows bool, h *Held) error {
	if !hadRows {
		records, err := l.table.c.engine.GetKeys(ctx, []string{tableform.RecordRoot + l.name}, 0)
		if err != nil {
			return err
		}
		if len(records) == 0 {
			return problem.Refuse(errNoTable, "name", "its trace is not removed", fmt.Sprintf("the cluster had no table %q when the trace was found", l.name),
				"check the table's name, or restore its rows; if the trace is obsolete, restart the program once the table has a row")
		}
	}
	return l.Remove(ctx, l.rowKey(key), h)
}
