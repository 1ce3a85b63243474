package page

import (
	"context"
	"sync"
	"time"

	"github.com/quorate/quorate/node/internal/kinds"
	"github.com/quorate/quorate/recipes"
)

// A count stays in use for this long, for each row and each table. So counting costs an open page the same small share of
// a processor, whatever the size of the tables: 100,000 rows are counted every 30 s.
const (
	countLifePerRow   = 300 * time.Microsecond
	countLifePerTable = 10 * time.Millisecond
)

// tableCounts has the last count of the tables, which all open pages share.
type tableCounts struct {
	mu        sync.Mutex
	client    *recipes.Client // that has counted them
	tables    []kinds.Table
	countedAt time.Time
	expiresAt time.Time
}

// readSection lists the tables. It shows no key and no value.
func (t *tableCounts) readSection(ctx context.Context, c *recipes.Client, now time.Time) Section {
	s := Section{ID: "tables", Title: "Tables", Heads: []string{"Name", "Rows", "Counted"}}
	t.mu.Lock()
	defer t.mu.Unlock()
	if c != t.client || !now.Before(t.expiresAt) {
		if err := t.countLocked(ctx, c, now); err != nil {
			s.Trouble = err.Error()
			return s
		}
	}
	return addRows(s, t.tables, func(table kinds.Table) []Cell {
		return []Cell{Text(table.Name), numberCell(int(table.Rows)), Moment(t.countedAt, now)}
	})
}

func (t *tableCounts) countLocked(ctx context.Context, c *recipes.Client, now time.Time) error {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	tables, err := kinds.ListTables(ctx, c.Etcd())
	if err != nil {
		return err
	}
	t.client, t.tables, t.countedAt, t.expiresAt = c, tables, now, now
	for _, table := range tables {
		t.expiresAt = t.expiresAt.Add(countLifePerTable + time.Duration(table.Rows)*countLifePerRow)
	}
	return nil
}
