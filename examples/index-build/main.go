// Index-build builds a search index on one machine, and distributes it to all. If the builder dies midway, another
// starts over, and nobody sees the partial index. If it dies later, a new machine gets the index from the others.
//
//	go run ./cmd/peer dev --nodes 3       # paste its export line into more terminals
//	go run ./examples/index-build docs    # indexes the files in docs; start several, and kill the one that builds
package main

import (
	"context"
	"encoding/json"
	"io/fs"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if len(os.Args) != 2 {
		log.Fatal("usage: index-build DIRECTORY")
	}
	if err := run(ctx, os.Args[1]); err != nil && ctx.Err() == nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, docs string) error {
	c, err := node.Dial(ctx, "", recipes.Options{TTL: 3 * time.Second, Logger: slog.Default()})
	if err != nil {
		return err
	}
	defer c.Close(context.Background())
	return serve(ctx, c, docs, log.Default())
}

func serve(ctx context.Context, c *recipes.Client, docs string, log *log.Logger) error {
	index := c.Files("index")
	go c.Election("index").Run(ctx, "", func(ctx context.Context, me *recipes.Leadership) error {
		dir, err := os.MkdirTemp("", "index-")
		if err != nil {
			return err
		}
		defer os.RemoveAll(dir)
		if err := build(ctx, docs, dir, log); err != nil {
			return err
		}
		// A builder that was replaced meanwhile changes nothing.
		if _, err := index.Put(ctx, dir, recipes.PutOptions{Guard: me}); err != nil {
			return err
		}
		select {
		case <-time.After(time.Minute):
		case <-ctx.Done():
		}
		return nil // another process builds the next one
	})
	return index.Follow(ctx, func(_ context.Context, v recipes.FilesVersion) error {
		text, err := os.ReadFile(filepath.Join(v.Dir, "words.json"))
		if err != nil {
			return err // Follow tries again
		}
		var words map[string][]string
		if err := json.Unmarshal(text, &words); err != nil {
			return err
		}
		log.Printf("searching in index %d, of %d words", v.Number, len(words))
		return nil
	})
}

// build writes an inverted index of docs into dir.
func build(ctx context.Context, docs, dir string, log *log.Logger) error {
	index := map[string][]string{}
	err := filepath.WalkDir(docs, func(file string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		log.Print("indexing ", file)
		text, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		for word := range strings.FieldsSeq(string(text)) {
			if !slices.Contains(index[word], file) {
				index[word] = append(index[word], file)
			}
		}
		time.Sleep(200 * time.Millisecond) // so that you can kill it half way
		return context.Cause(ctx)
	})
	if err != nil {
		return err
	}
	text, err := json.Marshal(index)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "words.json"), text, 0o644)
}
