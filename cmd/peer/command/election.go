package command

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/kinds"
	"github.com/quorate/quorate/recipes"
)

func electionCommand(o Options) *cli.Command {
	return group(&cli.Command{
		Name:        "election",
		Usage:       "run a command on the leader; show or change the leader",
		Description: "Among all candidates of the election NAME, one is the leader.",
	}, append(electionNoun.commands(o),
		electionRunCommand(o),
		electionStandCommand(o),
		command(&cli.Command{
			Name: "resign", Usage: "make the leader resign", ArgsUsage: "NAME",
			Description: "Asks the leader to resign and waits until it has resigned. The next candidate in line\n" +
				"then becomes the leader.",
			Flags: askFlags(o),
		}, runElectionTransfer),
		command(&cli.Command{
			Name: "transfer", Usage: "hand the leadership to a given candidate", ArgsUsage: "NAME TO",
			Description: "TO names a waiting candidate by its key, or by its owner's name as show prints it. You\n" +
				"may leave out the last colon of that name and the text after it. If there is no such\n" +
				"candidate, the command exits with 3 and the leader does not change.",
			Flags: askFlags(o),
		}, runElectionTransfer),
	)...)
}

func runElectionTransfer(c *call) error {
	name, err := c.name()
	if err != nil {
		return err
	}
	to := c.arg(1)
	if len(c.line.Operands) > 1 && to == "" {
		return c.usage("TO is empty", "an unset variable may be the cause")
	}
	return c.withClient("change the leader of "+quote(name), func(ctx context.Context, client *recipes.Client) error {
		return client.Election(name).Transfer(ctx, to)
	})
}

// electionNoun defines how elections are shown.
var electionNoun = noun[recipes.ElectionInfo]{
	name:  "election",
	about: "elections that have candidates",
	heads: []string{"NAME", "LEADER", "FENCE", "SINCE", "WAITING", "VALUE"},
	cells: func(e recipes.ElectionInfo, now time.Time) []string {
		l := e.Leader
		return []string{plain(e.Name), owner(l.Contender), strconv.FormatInt(l.Fence, 10), since(l.Since, now), strconv.Itoa(len(e.Waiters)), plain(l.Value)}
	},
	text:  electionText,
	list:  kinds.Elections.List,
	get:   kinds.Elections.Get,
	watch: kinds.Elections.Watch,
}

func electionText(e recipes.ElectionInfo, now time.Time) string {
	var b strings.Builder
	if e.Leader == nil {
		fmt.Fprintf(&b, "nobody leads %s", plain(e.Name))
		return b.String()
	}
	fmt.Fprintf(&b, "%s is led by %s (fence %d)", plain(e.Name), owner(e.Leader.Contender), e.Leader.Fence)
	if n := len(e.Waiters); n > 0 {
		fmt.Fprintf(&b, ", %d waiting", n)
	}
	b.WriteString("\n\n")
	t := newTable(&b)
	fmt.Fprintln(t, "\tOWNER\tFENCE\tIN LINE FOR\tPRIORITY\tVALUE\tKEY")
	row := func(what string, c recipes.Candidate) {
		fmt.Fprintf(t, "%s\t%s\t%d\t%s\t%d\t%s\t%s\n", what, owner(c.Contender), c.Fence, since(c.Since, now), c.Priority, plain(c.Value), plain(c.Key))
	}
	row("leads", *e.Leader)
	for _, c := range e.Waiters {
		row("waits", c)
	}
	t.Flush()
	return strings.TrimSuffix(b.String(), "\n")
}
