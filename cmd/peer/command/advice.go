package command

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/cmd/peer/internal/cmdline"
	"github.com/quorate/quorate/internal/problem"
)

// A line is the command line of a call. It rewrites advice to use the command names of this
// program.
type line struct{ cmdline.Line }

// here rewrites the commands that text mentions, so that the user can type them in this program.
// Quorate's messages say "peer status", but a product may have mounted that command as "acme
// cluster status". The parameter flags is appended to each command that talks to a node, unless
// --socket already follows that command.
func (l line) here(text, flags string) string {
	commands := Commands()
	text = docPages.ReplaceAllStringFunc(text, installed)
	names := regexp.MustCompile(`\b(?:peer|` + regexp.QuoteMeta(cmdline.PathName(l.Mounted())) + `) ([a-z-]+)( --socket| (?:new|show)\b)?`)
	return names.ReplaceAllStringFunc(text, func(found string) string {
		m := names.FindStringSubmatch(found)
		word, next := m[1], m[2]
		i := slices.IndexFunc(commands, func(c *cli.Command) bool { return c.Name == word })
		switch {
		case i < 0:
			return found
		case flags != "" && next != " --socket" && word != "dev" && asksNode(commands[i], strings.TrimSpace(next)):
			return l.Beside(flags+" "+word) + next
		}
		return l.Beside(word) + next
	})
}

// asksNode reports whether a command takes --socket. Some subcommands need no node, such as secret new.
func asksNode(c *cli.Command, sub string) bool {
	if below := c.Command(sub); below != nil && cmdline.FlagOf(c.Flags, "socket") == nil {
		c = below
	}
	return cmdline.CommandLevel(c).Knows("socket")
}

// docPages matches the documentation pages that a text names.
var docPages = regexp.MustCompile(`\bdocs/[a-z-]+\.md\b`)

// docDir is where the packages of peer install the documentation.
var docDir = "/usr/share/doc/peer"

// installed returns the path of a documentation page on this machine. If the page is not installed,
// it returns the page's name in the repository.
func installed(page string) string {
	path := filepath.Join(docDir, page)
	if _, err := os.Stat(path); err != nil {
		return page
	}
	return path
}

// withAdvice rewrites the commands in an error's advice. If the user gave --socket, these commands
// get the same flag, so that they talk to the same node.
func (l line) withAdvice(err error) error {
	var p *problem.Error
	if !errors.As(err, &p) {
		return err
	}
	flags := ""
	for i := len(l.Argv) - 1; i > 0 && cmdline.IsFlag(l.Argv[i]); i-- { // flags before the last command word belong to the product, not to our command
		if socket, ok := strings.CutPrefix(l.Argv[i], "--socket="); ok && socket != "" {
			flags = "--socket " + problem.Word(socket)
		}
	}
	told := p.Problem
	told.Why, told.Do = l.here(told.Why, flags), l.here(told.Do, flags)
	if told == p.Problem {
		return err
	}
	return &coded{codeOf(err), &problem.Error{Problem: told, Err: err}}
}
