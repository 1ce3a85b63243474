//go:build full

package main

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/cmd/peer/command"
)

// someCommands is the code with which docs/appliance.md mounts only some of the commands.
func someCommands() []*cli.Command {
	wanted := []string{"status", "invite", "accept", "report"}
	commands := slices.DeleteFunc(command.Commands(command.Options{Socket: dataDir + "/peer.sock"}),
		func(c *cli.Command) bool { return !slices.Contains(wanted, c.Name) })
	return commands
}

func TestSomeCommands(t *testing.T) {
	t.Setenv("PEER_SOCKET", filepath.Join(t.TempDir(), "peer.sock"))
	for _, tc := range []struct {
		line  string
		fails bool
		says  string
	}{
		{"acme --help", false, "invite"},
		{"acme status", true, "make sure that acme runs"},
		{"acme take-over", true, "No help topic"},
	} {
		var out strings.Builder
		app := &cli.App{Name: "acme", Commands: someCommands(), Writer: &out, ErrWriter: &out}
		failed := command.Run(t.Context(), app, strings.Fields(tc.line)) != 0
		t.Log(out.String())
		if failed != tc.fails || !strings.Contains(out.String(), tc.says) {
			t.Errorf("%s: failed is %v, and it should say %q", tc.line, failed, tc.says)
		}
	}
}
