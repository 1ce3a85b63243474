package command

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

func settingCommand(o Options) *cli.Command {
	looks := settingNoun.commands(o) // ls, show and watch
	ifVersion := &cli.IntFlag{Name: "if-version", Usage: "change the setting only if it is at version `N`, else exit with 3; 0 means never set", DefaultText: "any"}
	return group(&cli.Command{
		Name:  "setting",
		Usage: "shared values that can change while programs run",
		Description: "Each change makes a version. The last 20 versions are kept. Go programs read settings\n" +
			"with recipes/setting. For other programs, use setting watch.",
	},
		looks[0], looks[1],
		command(&cli.Command{
			Name: "set", Usage: "give a setting a value", ArgsUsage: "NAME [VALUE]",
			Description: "VALUE is JSON. Anything else is stored as text. Text that looks like a mistake is\n" +
				"refused unless you give --text. Examples are JSON with a comment, the word True, or a\n" +
				"YAML file. If VALUE is -, the value is read from stdin. Prints the new version number.\n" +
				"A program that cannot use the value keeps its last valid value, and reports why.",
			Flags: askFlags(o,
				&cli.StringFlag{Name: "file", Usage: "read the value from `FILE`", TakesFile: true},
				&cli.BoolFlag{Name: "text", Usage: "the value is text, even if it looks like JSON", DisableDefaultText: true},
				&cli.BoolFlag{Name: "secret", Usage: "also mark the setting as secret; see setting secret", DisableDefaultText: true},
				ifVersion),
		}, runSettingSet),
		command(&cli.Command{
			Name: "secret", Usage: "keep a setting's value off the status page, and out of errors and logs", ArgsUsage: "NAME",
			Description: "The mark stays through all later versions. It is no protection: commands, programs and\n" +
				"HTTP still read the value, and snapshots have it. Nodes and programs of versions\n" +
				"before 1.0.0 keep the mark, but ignore it.",
			Flags: askFlags(o, &cli.BoolFlag{Name: "clear", Usage: "take the mark away", DisableDefaultText: true}),
		}, func(c *call) error {
			return c.changeSetting("mark", func(ctx context.Context, s *anySetting, _ setting.SetOptions) (int64, error) {
				return 0, s.MarkSecret(ctx, !c.flags.Bool("clear"))
			})
		}),
		command(&cli.Command{
			Name: "delete", Usage: "delete the value, so that each program uses its default", ArgsUsage: "NAME",
			Description: "The deletion is a version too, and can be rolled back. Prints the number of that\n" +
				"version.\n\n" +
				"--purge removes the setting with all its versions instead, and frees their space. That\n" +
				"cannot be undone. Programs that run keep the value that they have, so delete it first\n" +
				"if they should use their default.",
			Flags: askFlags(o, ifVersion, &cli.BoolFlag{Name: "purge", Usage: "remove all versions, as if it had never been set", DisableDefaultText: true}),
		}, func(c *call) error {
			return c.changeSetting("delete", func(ctx context.Context, s *anySetting, o setting.SetOptions) (int64, error) {
				if c.flags.Bool("purge") {
					return 0, s.Purge(ctx, o)
				}
				return s.Delete(ctx, o)
			})
		}),
		command(&cli.Command{
			Name: "history", Usage: "list the versions of a setting, the newest first", ArgsUsage: "NAME",
			Flags: askFlags(o, outputFlag("table", "json", "yaml")),
		}, runSettingHistory),
		command(&cli.Command{
			Name: "rollback", Usage: "give a setting the value of an earlier version", ArgsUsage: "NAME VERSION",
			Description: "A rollback makes a new version. Prints the number of that version.", Flags: askFlags(o, ifVersion),
		}, runSettingRollback),
		settingWatchCommand(o, looks[2]))
}

// anySetting is a setting with a raw JSON value, which is the type that the setting commands use.
type anySetting = setting.Setting[json.RawMessage]

// changeSetting calls the function do on the setting that the command names, and prints the new
// version.
func (c *call) changeSetting(verb string, do func(context.Context, *anySetting, setting.SetOptions) (int64, error)) error {
	name, err := c.name()
	if err != nil {
		return err
	}
	var o setting.SetOptions
	if c.flags.IsSet("if-version") {
		n := c.flags.Int("if-version")
		if n < 0 {
			return c.usage(fmt.Sprintf("--if-version is %d", n), "versions begin at 1; 0 means that the setting was never set")
		}
		if o.IfVersion = int64(n); n == 0 {
			o.IfVersion = -1
		}
	}
	return c.withClient(verb+" setting "+quote(name), func(ctx context.Context, client *recipes.Client) error {
		if verb != "set" { // a mistyped name must not make a new setting
			if now, err := setting.Get(ctx, client, name); err == nil && now.Number == 0 {
				return failure(codeFalse, "setting "+quote(name)+" was never set", "", c.self("setting ls")+" lists the existing ones")
			}
		}
		n, err := do(ctx, setting.New[json.RawMessage](client, name, nil), o)
		if errors.Is(err, setting.ErrChanged) {
			return failure(codeFalse, "setting "+quote(name)+" was left as it is", err.Error(), "see "+c.self("setting history "+problem.Name(name)))
		}
		if n == 0 {
			return err
		}
		return c.printf("%d\n", n) // the version was written, even if err says that the answer came late
	})
}

func runSettingSet(c *call) error {
	if _, err := c.name(); err != nil {
		return err
	}
	value, err := c.settingValue()
	if err != nil {
		return err
	}
	return c.changeSetting("set", func(ctx context.Context, s *anySetting, o setting.SetOptions) (int64, error) {
		o.Secret = c.flags.Bool("secret")
		return s.Set(ctx, value, o)
	})
}

func runSettingHistory(c *call) error {
	name, err := c.name()
	if err != nil {
		return err
	}
	return c.withClient("read the versions of setting "+quote(name), func(ctx context.Context, client *recipes.Client) error {
		all, err := setting.New[json.RawMessage](client, name, nil).History(ctx)
		if err != nil {
			return err
		}
		return c.print(all, func(w io.Writer) {
			if len(all) == 0 {
				return
			}
			t, now := newTable(w), time.Now()
			fmt.Fprintln(t, "VERSION\tSET\tBY\tVALUE")
			for _, v := range all {
				fmt.Fprintf(t, "%d\t%s\t%s\t%s\n", v.Number, since(v.At, now), orDash(plain(v.By)), valueCell(v))
			}
			t.Flush()
		})
	})
}

func runSettingRollback(c *call) error {
	version, err := strconv.ParseInt(c.arg(1), 10, 64)
	if err != nil || version < 1 {
		return c.usage("VERSION is "+quote(c.arg(1)), "it must be a number that "+c.self("setting history "+problem.Name(c.arg(0)))+" prints")
	}
	return c.changeSetting("roll back", func(ctx context.Context, s *anySetting, o setting.SetOptions) (int64, error) {
		return s.Rollback(ctx, version, o)
	})
}
