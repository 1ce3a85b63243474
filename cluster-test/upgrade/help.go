package upgrade

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
)

var (
	helpFlag    = regexp.MustCompile(`(?m)(?:^ +|, )(--?[a-z][a-z0-9.-]*)`)
	helpCommand = regexp.MustCompile(`(?m)^   ([a-z][a-z-]*)  `)
	helpList    = regexp.MustCompile(`(?m)^[a-z][a-z ]*:\n((?: .*\n)+)`)
)

// Lacks walks through the help of both programs, and returns the number of commands of the
// old one, with an error for each command or flag that now lacks.
func Lacks(ctx context.Context, old, now Build) (commands int, err error) {
	for todo := [][]string{nil}; len(todo) > 0; commands++ {
		command := todo[0]
		todo = todo[1:]
		was, is := help(ctx, old, command), help(ctx, now, command)
		if was == "" {
			return commands, fmt.Errorf("%s has no help for %q", old.Name, command)
		}
		for _, flag := range names(helpFlag, was) {
			if !slices.Contains(names(helpFlag, is), flag) {
				err = errors.Join(err, fmt.Errorf("peer %s has no flag %s any more", strings.Join(command, " "), flag))
			}
		}
		for _, name := range names(helpCommand, part(was)) {
			todo = append(todo, append(slices.Clone(command), name))
			if !slices.Contains(names(helpCommand, part(is)), name) {
				err = errors.Join(err, fmt.Errorf("peer %s has no command %s any more", strings.Join(command, " "), name))
			}
		}
	}
	return commands, err
}

func help(ctx context.Context, b Build, command []string) string {
	out, err := exec.CommandContext(ctx, b.Peer, append(slices.Clone(command), "--help")...).Output()
	if err != nil {
		return ""
	}
	return string(out)
}

// part returns the lists in a help text. The commands stand under one heading, or under several.
func part(help string) string { return strings.Join(names(helpList, help), "") }

func names(pattern *regexp.Regexp, text string) (all []string) {
	for _, found := range pattern.FindAllStringSubmatch(text, -1) {
		all = append(all, found[1])
	}
	return all
}
