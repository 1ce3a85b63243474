package command

import (
	"context"
	"fmt"
	"io"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/recipes"
)

func tableCommand(o Options) *cli.Command {
	return group(&cli.Command{
		Name: "table", Usage: "see the tables that programs have written",
		Description: "A row is the key TABLE/KEY, so the commands of kv read and change it.",
	}, command(&cli.Command{
		Name: "ls", Usage: "list the tables, with their numbers of rows", Flags: requestFlags(o, outputFlag("table", "json", "yaml")),
	}, runTableList))
}

func runTableList(c *call) error {
	return c.withClient("list the tables", func(ctx context.Context, client *recipes.Client) error {
		all, err := display.ListTables(ctx, client.Etcd())
		if err != nil {
			return err
		}
		return c.print(all, func(w io.Writer) {
			if len(all) == 0 {
				return
			}
			t := newTable(w)
			fmt.Fprintln(t, "NAME\tROWS")
			for _, table := range all {
				fmt.Fprintf(t, "%s\t%d\n", printable(table.Name), table.Rows)
			}
			t.Flush()
		})
	})
}
