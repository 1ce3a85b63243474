package main

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/cmd/peer/command"
)

// manPages returns a man page for peer and one for each of its commands. A command's page includes
// its subcommands. The pages have the text of --help.
func manPages() (map[string]string, error) {
	app := command.App()
	top := visible(app.Commands)
	seeAlso := make([]string, len(top))
	for i, c := range top {
		seeAlso[i] = "peer-" + c.Name
	}
	pages := map[string]string{}
	page := func(name string, about string, path []string, subcommands []*cli.Command, seeAlso []string) error {
		var b strings.Builder
		fmt.Fprintf(&b, ".TH %s 1 \"\" Quorate\n.SH NAME\n%s \\- %s\n.ad l\n", strings.ToUpper(name), name, escapeRoff(about))
		if err := writeSection(&b, "SYNOPSIS", path); err != nil {
			return err
		}
		for _, c := range subcommands {
			if err := writeSection(&b, "peer "+strings.Join(append(path, c.Name), " "), append(path, c.Name)); err != nil {
				return err
			}
			for _, d := range visible(c.Subcommands) {
				if err := writeSection(&b, "peer "+strings.Join(append(path, c.Name, d.Name), " "), append(path, c.Name, d.Name)); err != nil {
					return err
				}
			}
		}
		b.WriteString(".SH SEE ALSO\n.BR " + strings.Join(seeAlso, " \"(1), \" ") + " (1)\n")
		pages[name] = b.String()
		return nil
	}
	if err := page("peer", app.Usage, nil, nil, seeAlso); err != nil {
		return nil, err
	}
	for _, c := range top {
		if err := page("peer-"+c.Name, c.Usage, []string{c.Name}, visible(c.Subcommands), []string{"peer"}); err != nil {
			return nil, err
		}
	}
	return pages, nil
}

// entry is a line of a list in the help: a command or flag, and what it is for.
var entry = regexp.MustCompile(`^   (\S.*?)(?:  +(.*))?$`)

// continuation is the line break within a wrapped entry.
var continuation = regexp.MustCompile(`\n {6,}`)

// listHeading is the line above such a list.
var listHeading = regexp.MustCompile(`^[a-z ]+:$`)

// writeSection writes the help of one command under that heading.
func writeSection(b *strings.Builder, heading string, path []string) error {
	help, err := run(append(path, "--help")...)
	if err != nil {
		return err
	}
	_, rest, _ := strings.Cut(help, "\nusage: ")
	usage, rest, _ := strings.Cut(rest, "\n")
	fmt.Fprintf(b, ".SH \"%s\"\n.B %s\n", escapeRoff(heading), escapeRoff(usage))
	list := false
	for line := range strings.Lines(continuation.ReplaceAllString(rest, " ")) {
		line = strings.TrimSuffix(line, "\n")
		m := entry.FindStringSubmatch(line)
		switch {
		case listHeading.MatchString(line):
			list = true
			fmt.Fprintf(b, ".PP\n%s\n", line)
		case line == "":
			b.WriteString(".PP\n")
		case list && m != nil && m[2] == "": // an example
			fmt.Fprintf(b, ".IP\n%s\n", escapeRoff(m[1]))
		case list && m != nil:
			fmt.Fprintf(b, ".TP\n.B %s\n%s\n", escapeRoff(m[1]), escapeRoff(m[2]))
		default:
			b.WriteString(escapeRoff(line) + "\n")
		}
	}
	return nil
}

// escapeRoff escapes a line of text for the man page formatter.
func escapeRoff(line string) string {
	line = strings.NewReplacer(`\`, `\e`, "-", `\-`).Replace(line)
	if strings.HasPrefix(line, ".") || strings.HasPrefix(line, "'") {
		line = `\&` + line
	}
	return line
}
