package cmdline

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/urfave/cli/v2"
)

// helpWidth is the column at which help wraps.
const helpWidth = 100

// ShowHelp prints the help of the last command of the path.
func ShowHelp(w io.Writer, path []Level) {
	level := path[len(path)-1]
	writeWrapped(w, "", strings.TrimSuffix(PathName(path)+" - "+level.usage, " - "))
	fmt.Fprintf(w, "\nusage: %s\n", UsageLine(path))
	if level.description != "" {
		fmt.Fprintln(w)
		for line := range strings.SplitSeq(level.description, "\n") {
			writeWrapped(w, "", line)
		}
	}
	for _, raw := range groupByCategory(level.Commands) {
		var rows []string
		for _, c := range raw.Commands {
			rows = append(rows, c.Name+"\t"+c.Usage)
		}
		writeList(w, raw.Title, rows)
	}
	if level.examples != "" {
		fmt.Fprintf(w, "\nexamples:\n   %s\n", strings.ReplaceAll(withProgramName(path, level.examples), "\n", "\n   "))
	}
	writeList(w, "flags", append(flagLines(level.Flags), "--help, -h\tshow help"))
}

// writeList prints rows in two columns, which a tab separates.
func writeList(w io.Writer, title string, rows []string) {
	fmt.Fprintf(w, "\n%s:\n", title)
	width := 0
	for _, row := range rows {
		name, _, _ := strings.Cut(row, "\t")
		width = max(width, utf8.RuneCountInString(name))
	}
	for _, row := range rows {
		name, text, _ := strings.Cut(row, "\t")
		writeWrapped(w, fmt.Sprintf("   %-*s  ", width, name), text)
	}
}

// writeWrapped prints prefix and text, and indents further lines by the width of prefix.
func writeWrapped(w io.Writer, prefix, text string) {
	line := prefix
	for i, word := range strings.Split(text, " ") {
		switch {
		case i == 0:
			line += word
		case utf8.RuneCountInString(line+" "+word) <= helpWidth:
			line += " " + word
		default:
			fmt.Fprintln(w, line)
			line = strings.Repeat(" ", utf8.RuneCountInString(prefix)) + word
		}
	}
	fmt.Fprintln(w, line)
}

// A group is the commands of one Category.
type group struct {
	Title    string
	Commands []*cli.Command
}

// groupByCategory returns the visible commands by category, in the order in which they are defined.
func groupByCategory(commands []*cli.Command) (all []group) {
	for _, c := range commands {
		if c.Hidden {
			continue
		}
		title := cmp.Or(c.Category, "commands")
		i := slices.IndexFunc(all, func(raw group) bool { return raw.Title == title })
		if i < 0 {
			i = len(all)
			all = append(all, group{Title: title})
		}
		all[i].Commands = append(all[i].Commands, c)
	}
	return all
}

// UsageLine returns the one-line synopsis of the last command of the path.
func UsageLine(path []Level) string {
	level := path[len(path)-1]
	words := []string{PathName(path)}
	switch {
	case level.runnableGroup && level.ArgsUsage == "":
		words = append(words, "[FLAGS] [COMMAND]")
	case len(level.Commands) > 0 && !level.runnableGroup:
		words = append(words, "COMMAND")
	case len(flagLines(level.Flags)) > 0:
		words = append(words, "[FLAGS]")
	}
	if level.ArgsUsage != "" {
		words = append(words, level.ArgsUsage)
	}
	return strings.Join(words, " ")
}

// flagLines returns the visible flags as the help shows them.
func flagLines(flags []cli.Flag) []string {
	var lines []string
	for _, f := range flags {
		if v, ok := f.(cli.VisibleFlag); ok && v.IsVisible() && len(f.Names()) > 0 && f != cli.HelpFlag {
			lines = append(lines, strings.TrimRight(f.String(), " "))
		}
	}
	return lines
}
