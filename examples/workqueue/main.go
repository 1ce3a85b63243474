// Workqueue shares work among machines: each runs this program and takes what it
// can do. If a machine dies, another one takes over its unfinished work.
//
//	go run ./examples/workqueue             # a worker
//	go run ./examples/workqueue page1 page2 # adds work
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"log/slog"
	"os/signal"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// A Page is to be indexed.
type Page struct {
	URL string `json:"url"`
}

// add enqueues pages. IDs deduplicate them for ten minutes, so it is safe to retry after an unknown outcome.
func add(ctx context.Context, s recipes.Source, urls ...string) error {
	pages := recipes.NewQueue[Page](s, "pages")
	for _, url := range urls {
		if _, err := pages.Enqueue(ctx, Page{url}, recipes.ItemOptions{ID: url}); err != nil {
			return err
		}
	}
	return nil
}

// work indexes pages, four at a time, until ctx is done. index may be called again for a page whose worker died or lost
// its lease. The result is stored exactly once, by the transaction that acknowledges the page.
func work(ctx context.Context, s recipes.Source, index func(context.Context, Page) (string, error)) error {
	pages := recipes.NewQueue[Page](s, "pages", recipes.QueueOptions{RecoverPanics: true, MaxDead: 1000})
	return pages.Consume(ctx, 4, func(ctx context.Context, d *recipes.Delivery[Page]) error {
		ctx, cancel := context.WithCancel(ctx) // the given context outlives this call
		defer cancel()
		words, err := index(ctx, d.Value)
		if err != nil {
			return err // retried with backoff; a dead letter after ten attempts
		}
		d.OnAck(clientv3.OpPut("index/"+d.Value.URL, words))
		return nil
	})
}

func main() {
	socket := flag.String("socket", "", "control socket of the node (default $PEER_SOCKET, or /run/peer/peer.sock)")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, *socket, flag.Args()); err != nil {
		log.Fatal(err) // a script, or a supervisor, must know
	}
}

func run(ctx context.Context, socket string, urls []string) error {
	client, err := node.Dial(ctx, socket, recipes.Options{Drain: 5 * time.Second, Logger: slog.Default()}) // after SIGTERM, running handlers may finish
	if err != nil {
		return err
	}
	defer client.Close(context.WithoutCancel(ctx))
	if len(urls) > 0 {
		return add(ctx, client, urls...)
	}
	err = work(ctx, client, func(ctx context.Context, p Page) (string, error) {
		log.Print("indexing ", p.URL)
		select {
		case <-time.After(time.Second):
			return fmt.Sprint(len(p.URL), " letters"), nil
		case <-ctx.Done():
			return "", context.Cause(ctx)
		}
	})
	if ctx.Err() != nil {
		return nil // shutting down
	}
	return err
}
