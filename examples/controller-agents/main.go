// Controller-agents keeps the gateways of several environments configured. The source of truth is an SQLite table. The
// leading controller writes it into the cluster, and again if the cluster loses it. Each gateway's agent applies its
// environment's configuration, and reports the result.
//
//	go run ./cmd/peer dev --nodes 3    # paste its export line into more terminals, and there:
//	cd examples/controller-agents      # a module of its own, since it needs a driver
//	go run. agent prod gw1            # start several, also of other environments
//	go run. controller                # start three, and kill one
//	go run. set prod "listen 443"     # is done when all agents of prod have it
//	peer registry show agents/prod     # who has what, or why not
package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	_ "modernc.org/sqlite"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, args []string) error {
	c, err := node.Dial(ctx, "", recipes.Options{TTL: 3 * time.Second, Logger: slog.Default()})
	if err != nil {
		return err
	}
	defer c.Close(context.Background())
	if len(args) == 3 && args[0] == "agent" {
		return untilStopped(ctx, agent(ctx, c, args[1], args[2]))
	}

	db, err := sql.Open("sqlite", "file:gateways.db?_pragma=busy_timeout(5000)") // in practice one that all controllers reach
	if err != nil {
		return err
	}
	defer db.Close()
	if _, err := db.ExecContext(ctx, "CREATE TABLE IF NOT EXISTS gateways (env TEXT PRIMARY KEY, version INTEGER, text TEXT)"); err != nil {
		return err
	}
	switch {
	case len(args) == 1 && args[0] == "controller":
		return untilStopped(ctx, c.Election("controller").Run(ctx, "", func(ctx context.Context, me *recipes.Leadership) error {
			return control(ctx, c, db, me)
		}))
	case len(args) == 3 && args[0] == "set":
		return set(ctx, c, db, args[1], args[2])
	}
	return errors.New("usage: controller-agents agent ENVIRONMENT NAME | controller | set ENVIRONMENT TEXT")
}

// untilStopped returns err, unless the program is shutting down.
func untilStopped(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// agent applies an environment's configuration to a gateway. After an error the gateway keeps the previous one.
func agent(ctx context.Context, c *recipes.Client, env, name string) error {
	me, err := c.Register(ctx, recipes.Instance{Service: "agents/" + env, ID: name, Addr: recipes.NoAddr})
	if err != nil {
		return err
	}
	return setting.New(c, "gateway/"+env, "").Apply(ctx, me, func(_ context.Context, v setting.Version[string]) error {
		if !strings.HasPrefix(v.Value, "listen ") {
			return fmt.Errorf("%q does not begin with listen: %w", v.Value, setting.ErrRefused)
		}
		log.Printf("version %d: %s", v.Number, v.Value)
		return nil
	})
}

// control writes the rows of the table that the cluster lacks. If the cluster loses its data, this
// term ends at once, and the next one begins with the whole table.
func control(ctx context.Context, c *recipes.Client, db *sql.DB, me *recipes.Leadership) error {
	log.Print("in charge")
	rows, err := db.QueryContext(ctx, "SELECT env, version, text FROM gateways")
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		var env, text string
		var version int64
		if err := rows.Scan(&env, &version, &text); err != nil {
			return err
		}
		if _, err := setting.New(c, "gateway/"+env, "").Set(ctx, text, setting.SetOptions{As: version, Guard: me}); err != nil {
			return err
		}
	}
	select {
	case <-time.After(time.Minute):
	case <-ctx.Done():
	}
	return rows.Err() // after which another controller has its turn
}

// set changes the table, then the cluster, and waits for the agents.
func set(ctx context.Context, c *recipes.Client, db *sql.DB, env, text string) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	var as int64
	err := db.QueryRowContext(ctx, `INSERT INTO gateways VALUES (?, 1, ?)
		ON CONFLICT DO UPDATE SET version = version + 1, text = excluded.text RETURNING version`, env, text).Scan(&as)
	if err != nil {
		return err
	}
	gateways := setting.New(c, "gateway/"+env, "")
	version, err := gateways.Set(ctx, text, setting.SetOptions{As: as})
	if err != nil {
		return err
	}
	if gateways.Load() != text {
		return fmt.Errorf("the cluster has a later version of %s than this table", env)
	}
	return gateways.Settled(ctx, c.Service("agents/"+env), version)
}
