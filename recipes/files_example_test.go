//go:build unix

package recipes_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"

	"github.com/quorate/quorate/node"
)

func ExampleFiles() {
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{}) // a single node on a temporary directory
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()

	dir, err := os.MkdirTemp("", "site")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	if err := os.WriteFile(filepath.Join(dir, "index.html"), []byte("welcome"), 0o644); err != nil {
		log.Fatal(err)
	}
	version, err := n.Files("site").Put(ctx, dir)
	if err != nil {
		log.Fatal(err)
	}

	// Each machine has a replica. Files.Follow reports its directory after every change.
	page, err := os.ReadFile(filepath.Join(version.Dir, "index.html"))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("version %d says %s\n", version.Number, page)
	// Output: version 1 says welcome
}
