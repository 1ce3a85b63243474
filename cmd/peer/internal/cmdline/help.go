package cmdline

import (
	"io"
	"strings"

	"github.com/urfave/cli/v2"
)

// helpTemplate is the template for cli.HelpPrinter, which aligns columns that are separated by tabs.
const helpTemplate = `{{.Name}}{{if .About}} - {{.About}}{{end}}

usage: {{.Usage}}
{{if .Text}}
{{.Text}}
{{end}}{{if .Commands}}
commands:
{{range .Commands}}   {{.Name}}{{"\t"}}{{.Usage}}
{{end}}{{end}}{{if .Flags}}
flags:
{{range .Flags}}   {{.}}
{{end}}{{end}}`

// ShowHelp prints the help of the last command of the path.
func ShowHelp(w io.Writer, path []Level) {
	at := path[len(path)-1]
	var commands []*cli.Command
	for _, c := range at.Commands {
		if !c.Hidden {
			commands = append(commands, c)
		}
	}
	cli.HelpPrinter(w, helpTemplate, map[string]any{
		"Name": PathName(path), "About": at.about, "Usage": UsageLine(path), "Text": at.text,
		"Commands": commands, "Flags": append(flagLines(at.Flags), "--help, -h\tshow this"),
	})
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
