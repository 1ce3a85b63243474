package kindtest

import (
	"context"
	"strings"
	"time"

	"github.com/quorate/quorate/internal/filekeys"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes"
)

// useFiles writes the record of a version. It puts no directory, since some of these clients have no node.
func useFiles(ctx context.Context, c *recipes.Client, name string, _ func(func())) error {
	if !filekeys.ValidName(name) {
		return nil
	}
	r := filekeys.Record{V: filekeys.Format, Number: 1, Sum: strings.Repeat("0", 64), Size: 5, Files: 1, By: "box1", At: time.Now().UTC()}
	for try := 1; ; try++ {
		if _, err := c.Etcd().Put(ctx, filekeys.CurrentKey(name), filekeys.Encode(r)); err == nil || !wait.Backoff(ctx, try) {
			return err
		}
	}
}
