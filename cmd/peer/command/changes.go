package command

import (
	"context"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/node"
)

// changes has the commands that change a recipe through the etcd socket, where the node does not see who asks.
// They tell the node afterwards. The number is the index of an argument that the journal has too: a fence, a version
// or a limit. It has no ID of an item, since users may choose those.
var changes = map[string]int{
	"setting set": 0, "setting secret": 0, "setting delete": 0, "setting rollback": 1,
	"lock break": 1, "semaphore break": 1, "semaphore limit": 1, "semaphore rm": 0, "election resign": 0, "election transfer": 0,
	"queue break": 2, "queue remove": 0, "queue purge": 0, "queue limit": 0, "queue pause": 0, "queue resume": 0,
	"queue dead requeue": 0, "queue dead waive": 0, "queue dead drop": 0,
	"topic forget": 0, "topic purge": 0, "topic rm": 0, "schedule trigger": 0, "schedule remove": 0,
}

// recordWait bounds the request that tells the node.
const recordWait = 5 * time.Second

// withJournal makes the commands of changes record who has run them. above has the words before the commands.
func withJournal(above string, commands []*cli.Command) []*cli.Command {
	for _, cmd := range commands {
		words := above + cmd.Name
		withJournal(words+" ", cmd.Subcommands)
		if _, ok := changes[words]; !ok {
			continue
		}
		run := cmd.Action
		cmd.Action = func(lib *cli.Context) error {
			err := run(lib)
			if in, ok := lib.Context.Value(callKey{}).(*call); ok && err == nil {
				(&call{flags: lib, ctx: lib.Context, app: lib.App, line: in.line}).record(words)
			}
			return err
		}
	}
	return commands
}

// record reports no error: the change is done, and an older node keeps no journal.
func (c *call) record(words string) {
	if words == "semaphore limit" && c.arg(1) == "" || words == "queue limit" && !slices.ContainsFunc([]string{"at-once", "per-second", "clear"}, c.flags.IsSet) {
		return // it has only printed the limit
	}
	text := words
	if n, err := strconv.ParseInt(strings.TrimSpace(c.arg(changes[words])), 10, 64); err == nil && changes[words] > 0 {
		text += " " + strconv.FormatInt(n, 10)
	}
	for _, flag := range []string{"all", "purge", "clear"} {
		if c.flags.Bool(flag) {
			text += " --" + flag
		}
	}
	socket := c.socket()
	if app := c.chosenApp(); app != "" { // the socket is apps/NAME/peer.sock beside the node's own
		socket, text = filepath.Join(socket, "..", "..", "..", "peer.sock"), text+" --app "+app
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.ctx), recordWait)
	defer cancel()
	node.Remote{Socket: socket}.RecordChange(ctx, text, c.arg(0))
}
