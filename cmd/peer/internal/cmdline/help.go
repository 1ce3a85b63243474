package cmdline

import (
	"cmp"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
)

// helpTemplate is the template for cli.HelpPrinter, which aligns columns that are separated by tabs.
const helpTemplate = `{{.Name}}{{if .About}} - {{.About}}{{end}}

usage: {{.Usage}}
{{if .Text}}
{{.Text}}
{{end}}{{range .Groups}}
{{.Title}}:
{{range .Commands}}   {{.Name}}{{"\t"}}{{.Usage}}
{{end}}{{end}}{{if .Flags}}
flags:
{{range .Flags}}   {{.}}
{{end}}{{end}}`

// ShowHelp prints the help of the last command of the path.
func ShowHelp(w io.Writer, path []Level) {
	at := path[len(path)-1]
	cli.HelpPrinter(w, helpTemplate, map[string]any{
		"Name": PathName(path), "About": at.about, "Usage": UsageLine(path), "Text": at.text,
		"Groups": groups(at.Commands), "Flags": append(flagLines(at.Flags), "--help, -h\tshow this"),
	})
}

// A group is the commands of one Category.
type group struct {
	Title    string
	Commands []*cli.Command
}

// groups returns the visible commands by category, in the order in which they are defined.
func groups(commands []*cli.Command) (all []group) {
	for _, c := range commands {
		if c.Hidden {
			continue
		}
		title := cmp.Or(c.Category, "commands")
		i := slices.IndexFunc(all, func(g group) bool { return g.Title == title })
		if i < 0 {
			i, all = len(all), append(all, group{Title: title})
		}
		all[i].Commands = append(all[i].Commands, c)
	}
	return all
}

// UsageLine returns the one-line synopsis of the last command of the path.
func UsageLine(path []Level) string {
	at := path[len(path)-1]
	words := []string{PathName(path)}
	switch {
	case at.runs && at.Takes == "":
		words = append(words, "[FLAGS] [COMMAND]")
	case len(at.Commands) > 0 && !at.runs:
		words = append(words, "COMMAND")
	case len(flagLines(at.Flags)) > 0:
		words = append(words, "[FLAGS]")
	}
	if at.Takes != "" {
		words = append(words, at.Takes)
	}
	return strings.Join(words, " ")
}
