package page

import (
	"context"
	"fmt"
	"time"

	"github.com/quorate/quorate/internal/text"
	"github.com/quorate/quorate/node/internal/kinds"
	"github.com/quorate/quorate/recipes"
)

// maxLaggingListed is how many machines without the newest version a row names.
const maxLaggingListed = 5

func fillFiles(ctx context.Context, c *source, s Section, now time.Time) (Section, error) {
	all, err := kinds.Files.List(ctx, c.Client)
	return addRows(s, all, func(f recipes.FilesInfo) []Cell {
		on, stuck := 0, false
		var behind []string
		for _, m := range f.Machines {
			stuck = stuck || m.Why != ""
			switch {
			case m.Current:
				on++
			case len(behind) == maxLaggingListed:
			case m.Why != "":
				behind = append(behind, m.Name+": "+m.Why)
			default:
				behind = append(behind, m.Name+": fetching")
			}
		}
		put := Cell{}
		if f.Number > 0 {
			put = Moment(f.At, now)
		}
		return []Cell{
			Text(f.Name),
			numberCell(int(f.Number)),
			Text(text.Size(f.Size)),
			put,
			Text(fmt.Sprintf("%d of %d", on, len(f.Machines)), behind...).BadIf(stuck),
		}
	}), err
}
