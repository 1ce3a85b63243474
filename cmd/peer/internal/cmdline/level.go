package cmdline

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
)

// A Level is the app, a group, or a command.
type Level struct {
	Name           string
	usage          string // one line
	description    string // the long description
	examples       string // command lines, from UsageText
	ArgsUsage      string // the arguments: "NAME -- CMD [ARG…]"
	Flags          []cli.Flag
	Commands       []*cli.Command
	ours           bool // the command has a Mark, so this package parses its command line
	runnableGroup  bool // a command of ours that has subcommands and also its own action
	hasAction      bool // the level has an action; a host's action may accept an unknown word
	hasHelpCommand bool // urfave/cli adds the subcommands help and h to this level
}

// AppLevel returns the top level, which stands for the app a itself.
func AppLevel(a *cli.App) Level {
	return Level{
		Name:        a.Name,
		usage:       a.Usage,
		description: a.Description,
		ArgsUsage:   a.ArgsUsage,
		Flags:       a.Flags,
		Commands:    a.Commands,
		ours:        Marked(a.Flags),
		hasAction:   true,
	}
}

// CommandLevel is the level of c.
func CommandLevel(c *cli.Command) Level {
	own, ours := markOf(c.Flags)
	return Level{
		Name: c.Name, usage: c.Usage, description: c.Description, examples: c.UsageText, ArgsUsage: c.ArgsUsage, Flags: c.Flags, Commands: c.Subcommands,
		ours: ours, runnableGroup: own.HasAction, hasAction: c.Action != nil, hasHelpCommand: !c.HideHelp && !c.HideHelpCommand,
	}
}

func (l Level) command(word string) *cli.Command {
	for _, c := range l.Commands {
		if c.HasName(word) {
			return c
		}
	}
	// Any word for deleting finds our command for it. If there are two, they do different things, and a
	// guess could delete the wrong one.
	same := slices.DeleteFunc(slices.Clone(l.Commands), func(c *cli.Command) bool { return !slices.Contains(deleteSynonyms, c.Name) })
	if l.ours && slices.Contains(deleteSynonyms, word) && len(same) == 1 {
		return same[0]
	}
	return nil
}

var deleteSynonyms = []string{"rm", "remove", "del", "delete"}

// containsOurs reports whether the level is, or contains, a command of ours.
func (l Level) containsOurs() bool {
	if l.ours {
		return true
	}
	for _, c := range l.Commands {
		if CommandLevel(c).containsOurs() {
			return true
		}
	}
	return false
}

// subcommandFlag searches all our commands below l for the flag with the given name. It returns nil if there
// is no such flag.
func (l Level) subcommandFlag(name string) cli.Flag {
	for _, c := range l.Commands {
		next := CommandLevel(c)
		if next.ours {
			if f := FlagOf(next.Flags, name); f != nil {
				return f
			}
		}
		if f := next.subcommandFlag(name); f != nil {
			return f
		}
	}
	return nil
}

// FlagOf returns the flag with the given name, or nil.
func FlagOf(flags []cli.Flag, name string) cli.Flag {
	for _, f := range flags {
		if slices.Contains(f.Names(), name) {
			return f
		}
	}
	return nil
}

// TakesValue reports whether a value follows the flag.
func TakesValue(f cli.Flag) bool {
	d, ok := f.(cli.DocGenerationFlag)
	return !ok || d.TakesValue()
}

// PathName returns the command as the user types it: "acme cluster lock".
func PathName(path []Level) string {
	names := make([]string, len(path))
	for i, l := range path {
		names[i] = l.Name
	}
	return strings.Join(names, " ")
}

// AcceptsFlag reports whether the level, or a command below it, has that flag.
func (l Level) AcceptsFlag(flag string) bool {
	return FlagOf(l.Flags, flag) != nil || l.subcommandFlag(flag) != nil
}
