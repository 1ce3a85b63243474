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

// auditedCommands change a recipe through the etcd socket, where the node cannot see the caller. So they report the
// change to the node's journal afterwards.
var auditedCommands = []string{
	"setting set", "setting secret", "setting delete", "setting rollback", "setting forget",
	"lock break", "semaphore break", "semaphore limit", "semaphore rm", "election resign", "election transfer",
	"queue break", "queue cancel", "queue remove", "queue purge", "queue limit", "queue pause", "queue resume",
	"queue dead requeue", "queue dead waive", "queue dead drop",
	"topic forget", "topic purge", "topic rm", "topic skip", "schedule trigger", "schedule remove",
	"registry drain", "registry undrain",
}

// auditedNumbers has the index of an argument that the journal records beside the name: a fence, a version or a limit.
// It records no job IDs, since users may choose those.
var auditedNumbers = map[string]int{"setting rollback": 1, "lock break": 1, "semaphore break": 1, "semaphore limit": 1, "queue break": 2}

// recordTimeout bounds the request that reports a change to the node.
const recordTimeout = 5 * time.Second

// withJournal makes the auditedCommands record who has run them. parents holds the parent command words.
func withJournal(parents string, commands []*cli.Command) []*cli.Command {
	for _, cmd := range commands {
		words := parents + cmd.Name
		withJournal(words+" ", cmd.Subcommands)
		if !slices.Contains(auditedCommands, words) {
			continue
		}
		run := cmd.Action
		cmd.Action = func(cliCtx *cli.Context) error {
			err := run(cliCtx)
			if in, ok := cliCtx.Context.Value(callKey{}).(*call); ok && err == nil {
				(&call{flags: cliCtx, ctx: cliCtx.Context, app: cliCtx.App, line: in.line}).recordChange(words)
			}
			return err
		}
	}
	return commands
}

// recordChange reports a change to the node's journal. It ignores errors, since the change is done.
func (c *call) recordChange(words string) {
	showsSemaphoreLimit := words == "semaphore limit" && c.arg(1) == ""
	showsQueueLimit := words == "queue limit" && !slices.ContainsFunc([]string{"at-once", "per-second", "clear"}, c.flags.IsSet)
	if showsSemaphoreLimit || showsQueueLimit {
		return
	}
	text := words
	if index, ok := auditedNumbers[words]; ok {
		if n, err := strconv.ParseInt(strings.TrimSpace(c.arg(index)), 10, 64); err == nil {
			text += " " + strconv.FormatInt(n, 10)
		}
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
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.ctx), recordTimeout)
	defer cancel()
	node.Remote{Socket: socket}.RecordChange(ctx, text, c.arg(0))
}
