package command

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/recipes"
)

func queueJobsCommand(o Options) *cli.Command {
	return command(&cli.Command{
		Name: "jobs", Usage: "list the jobs of a queue with their states, including finished ones", ArgsUsage: "NAME",
		Description: "The list is sorted by priority, and then roughly by age. It has a job that is done or\n" +
			"cancelled only while its outcome is retained; see enqueue --retain.",
		Flags: requestFlags(o,
			&cli.StringFlag{Name: "state", Usage: "list only jobs in `STATE`: ready, delayed, blocked (or waiting), running (or taken), dead, done or cancelled"},
			&cli.IntFlag{Name: "max", Usage: "print at most `N` jobs", DefaultText: "all"},
			&cli.BoolFlag{Name: "values", Usage: "also print payloads, results and progress", DisableDefaultText: true},
			outputFlag("table", "json")),
	}, runQueueJobs)
}

func runQueueJobs(c *call) error {
	name, err := c.name()
	if err != nil {
		return err
	}
	c.warnOfQueuePattern(name)
	o := recipes.JobsOptions{State: recipes.JobState(c.flags.String("state")), Max: cmp.Or(c.flags.Int("max"), math.MaxInt), Values: c.flags.Bool("values")}
	return c.withListing("list the jobs of queue "+quote(name), func(ctx context.Context, client *recipes.Client, out *listing) error {
		for {
			page, err := recipes.NewQueue[json.RawMessage](client, name).Jobs(ctx, o)
			if err != nil {
				return err
			}
			if c.format() == "json" {
				for _, job := range page.Jobs {
					out.addJSON(job)
				}
			} else if len(page.Jobs) > 0 {
				out.addText(jobsTable(page.Jobs, o.Values, out.count == 0))
			}
			o.Cursor = page.Next
			o.Max -= len(page.Jobs)
			if !out.endPage() || page.Next == "" || o.Max == 0 {
				return nil
			}
		}
	})
}

// jobsTable formats one page. The headings align the columns of every page, but only the first page shows them.
func jobsTable(jobs []recipes.Job[json.RawMessage], withValues, first bool) string {
	var b strings.Builder
	t := newTable(&b)
	fmt.Fprint(t, "REF\tID\tSTATE\tATTEMPTS\tCONSUMER\tLAST ERROR")
	if withValues {
		fmt.Fprint(t, "\tVALUE\tRESULT")
	}
	fmt.Fprint(t, "\tENQUEUED\tDUE\tPRIORITY\tKEY") // last, since scripts count columns
	if withValues {
		fmt.Fprint(t, "\tPROGRESS")
	}
	for _, job := range jobs {
		fmt.Fprintf(t, "\n%s\t%s\t%s\t%d\t%s\t%s",
			printable(job.Ref), orDash(printable(job.ID)), job.State, job.Attempt, orDash(printable(job.Owner)), orDash(printable(job.Why)))
		if withValues {
			fmt.Fprintf(t, "\t%s\t%s", orDash(printable(string(job.Value))), orDash(printable(string(job.Result))))
		}
		priority := strconv.Itoa(job.Priority)
		if job.Enqueued.IsZero() && job.Priority == 0 { // an outcome has neither
			priority = "-"
		}
		fmt.Fprintf(t, "\t%s\t%s\t%s\t%s", timeCell(job.Enqueued), timeCell(job.Due), priority, orDash(printable(job.Key)))
		if withValues {
			fmt.Fprint(t, "\t"+orDash(printable(string(job.Progress))))
		}
	}
	t.Flush()
	text := b.String() + "\n"
	if !first {
		_, text, _ = strings.Cut(text, "\n")
	}
	return text
}

// timeCell formats t as one word, in the local time zone.
func timeCell(t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return t.Local().Format(time.RFC3339)
}
