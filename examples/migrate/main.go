// Migrate runs a schema migration on one node at a time. The migration's context is cancelled before another node can
// acquire the lock.
//
// The empty Config starts a single node. On several machines, give all the same Cluster, Join and Secret, as in
// examples/vip: the first one migrates, and the others find the work done.
//
// The database is a variable that rejects stale fencing tokens, as a real one would with a WHERE clause. Package
// recipes explains why.
package main

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	var db database
	if err := run(ctx, &db); err != nil {
		log.Fatal(err)
	}
	log.Print("the schema has version ", db.version)
}

func run(ctx context.Context, db *database) error {
	n, err := node.Start(ctx, node.Config{
		Logger: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})),
	})
	if err != nil {
		return err
	}
	defer n.Close()

	return n.Mutex("migrate").Do(ctx, func(ctx context.Context, h *recipes.Held) error {
		return db.migrate(ctx, h.Fence())
	})
}

// database is the external resource. It records the highest fencing token that it has seen.
type database struct {
	version int
	fence   int64
}

func (db *database) migrate(ctx context.Context, fence int64) error {
	if fence < db.fence {
		return fmt.Errorf("migrate: fence %d is older than %d", fence, db.fence)
	}
	db.fence = fence
	for db.version < 3 {
		if err := context.Cause(ctx); err != nil {
			return fmt.Errorf("migrate to version %d: %w", db.version+1, err)
		}
		db.version++
	}
	return nil
}
