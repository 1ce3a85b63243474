package recipes

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"

	"github.com/quorate/quorate/cluster-test/bench/figure"
)

// judged is the final line that each seed of that test prints.
var judged = regexp.MustCompile(`(\d+) slots, (\d+) not begun, (\d+) ended twice`)

// slots runs a test of the package schedule with more seeds than it has by default. Its
// three processes run in virtual time, which only a test has, and their clocks differ by
// up to ten seconds; one is killed about once a minute. The cluster is not used.
func slots(ctx context.Context, b *Bench, _ *trio) ([]figure.Row, error) {
	const (
		least = 2000
		seeds = 45 // of 45 slots at least
	)
	cmd := exec.CommandContext(ctx, "go", "test", "-count=1", "-v", "-run", "^TestSlots$/^again$", "github.com/quorate/quorate/recipes/schedule", "-seeds", fmt.Sprint(seeds))
	cmd.Env = append(os.Environ(), "QUORATE_SEED=") // all of them
	out, failed := cmd.CombinedOutput()
	var all, missed, twice float64
	for _, m := range judged.FindAllSubmatch(out, -1) {
		var some, not, again float64
		if _, err := fmt.Sscan(fmt.Sprintf("%s %s %s", m[1], m[2], m[3]), &some, &not, &again); err != nil {
			return nil, err
		}
		all, missed, twice = all+some, missed+not, twice+again
	}
	if failed != nil && missed+twice == 0 || failed == nil && all < least {
		return nil, errors.Join(fmt.Errorf("%.0f slots were judged; the test ended with: %s", all, out[max(0, len(out)-2000):]), failed)
	}
	what := fmt.Sprintf("%.0f slots, three processes, clocks ± 5 s, a kill a minute", all)
	return []figure.Row{
		figure.AtMost(what+": not begun", missed, "slots", 0, ""),
		figure.AtMost(what+": ended twice", twice, "slots", 0, ""),
	}, nil
}
