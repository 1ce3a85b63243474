// Sample stores, inspects and uses the data of node/internal/sample through a node's socket:
//
//	sample store|look|use SOCKET
//
// Store and look print the data. Store exits like a killed process, so that what
// it holds stays.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/internal/sample"
	"github.com/quorate/quorate/recipes"
)

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel() // os.Exit skips this on purpose: a cancelled context would withdraw the stored waiters
	if err := run(ctx, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "sample:", err)
		os.Exit(1)
	}
	os.Exit(0)
}

func run(ctx context.Context, args []string) error {
	if len(args) != 2 {
		return fmt.Errorf("usage: sample store|look|use SOCKET")
	}
	c, err := node.Dial(ctx, args[1], recipes.Options{Owner: "sample", TTL: sample.TTL})
	if err != nil {
		return err
	}
	switch args[0] {
	case "store":
		if err := errors.Join(sample.Store(ctx, c), sample.StoreRecords(ctx, c)); err != nil {
			return err
		}
		return show(ctx, c)
	case "look":
		return show(ctx, c)
	case "use":
		if err := sample.Use(ctx, c); err != nil {
			return err
		}
		return c.Close(ctx)
	}
	return fmt.Errorf("there is no %q", args[0])
}

func show(ctx context.Context, c *recipes.Client) error {
	p, err := sample.Look(ctx, c)
	if err != nil {
		return err
	}
	text, err := json.MarshalIndent(p, "", " ")
	if err != nil {
		return err
	}
	_, err = fmt.Println(string(text))
	return err
}
