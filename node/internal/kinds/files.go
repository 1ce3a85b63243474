package kinds

import (
	"context"
	"iter"
	"reflect"

	"github.com/quorate/quorate/internal/filekeys"
	"github.com/quorate/quorate/recipes"
)

// Files needs no [About.Claims]: a pending version has a leased key, but its transaction fails on restored data.
var Files = Of[recipes.FilesInfo]{
	About: About{Name: "files", Plural: "files", Command: "files", Keys: "files", Beside: "has/"},
	List:  func(ctx context.Context, c *recipes.Client) ([]recipes.FilesInfo, error) { return c.AllFiles(ctx) },
	Get: func(ctx context.Context, c *recipes.Client, name string) (recipes.FilesInfo, error) {
		return c.Files(name).Info(ctx)
	},
	Watch: func(ctx context.Context, c *recipes.Client, name string) iter.Seq2[recipes.FilesInfo, error] {
		return func(yield func(recipes.FilesInfo, error) bool) {
			if err := filekeys.CheckName(name, recipes.ErrName); err != nil {
				yield(recipes.FilesInfo{}, err)
				return
			}
			var last recipes.FilesInfo // other names change the keys of the machines too
			for now, err := range Reread(ctx, c, filekeys.FilesPrefix+name+"/", c.Files(name).Info, filekeys.InventoryPrefix) {
				if (err != nil || !reflect.DeepEqual(now, last)) && !yield(now, err) {
					return
				}
				last = now
			}
		}
	},
}
