package command

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node"
)

func waitReadyCommand(o Options) *cli.Command {
	return command(&cli.Command{
		Name:  "wait-ready",
		Usage: "wait until the node runs",
		Description: "Waits until a node runs on the socket and does not hang. The node may be started after\n" +
			"this command. With --usable the command also waits for a majority of the voters: then\n" +
			"programs on this machine can use the cluster. With --quorum it also waits until this\n" +
			"node has its final role in the cluster, such as voter, and its copy of the files. A new\n" +
			"machine gets that role a few seconds after it is usable. After that you may replace or\n" +
			"upgrade the next machine.\n\n" +
			"--live is for probes that restart a node which hangs. It needs no majority, and also\n" +
			"succeeds while the node is starting.\n\n" +
			"Exits with 3 when the timeout expires, or with 4 if only quorum was missing.",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "quorum", Usage: "wait until you may replace or upgrade the next machine", DisableDefaultText: true},
			&cli.BoolFlag{Name: "usable", Usage: "wait until programs can use the cluster", DisableDefaultText: true},
			&cli.BoolFlag{Name: "live", Usage: "wait only until the node responds", DisableDefaultText: true},
			timeoutFlag("give up after `D`; 0 means no limit", time.Minute), socketFlag(o),
		},
	}, runWaitReady)
}

func runWaitReady(c *call) error {
	ctx, cancel, err := c.withTimeout()
	if err != nil {
		return err
	}
	defer cancel()
	switch {
	case c.flags.Bool("quorum"):
		err = c.remote().WaitSettled(ctx)
	case !c.flags.Bool("live") || c.flags.Bool("usable"):
		err = c.remote().WaitReady(ctx, c.flags.Bool("usable"))
	}
	hangs := err == nil
	if hangs {
		err = c.remote().WaitHealthy(ctx)
	}
	if err == nil || c.ctx.Err() != nil || ctx.Err() == nil {
		return err
	}
	silent := errors.Is(err, node.ErrNoQuorum)
	// The timeout interrupted the final attempt, so ask once more why the node is not ready.
	ask, cancel := context.WithTimeout(c.ctx, whyTimeout)
	defer cancel()
	s, serr := c.remote().Status(ask)
	limit, do := c.flags.Duration("timeout"), c.self("status")+" --socket "+problem.Word(c.socket())+" shows its problems"
	switch {
	case silent && serr != nil:
		return &coded{codeNoQuorum, err}
	case silent:
		return failure(codeNoQuorum, fmt.Sprintf("the node had no quorum within %v", limit), whyNoQuorum(s, "no majority of the members answers"), do)
	case serr != nil:
		return &coded{codeFalse, serr}
	case hangs:
		return failure(codeFalse, fmt.Sprintf("the node hangs, or did not answer within %v", limit), err.Error(), "if this continues, restart the node, and look for disk errors: dmesg")
	case s.Phase == node.Running && s.Quorum && missingFiles(s) != "":
		return failure(codeFalse, fmt.Sprintf("do not go on with the next machine: this one did not get its files within %v", limit), plain(missingFiles(s)),
			"wait again, with a longer --timeout; "+c.self("files ls")+" shows which machines have them")
	case s.Phase == node.Running && s.Quorum:
		return failure(codeFalse, fmt.Sprintf("do not go on with the next machine: this node did not get its place in the cluster within %v", limit), whyUnsettled(s),
			"wait again, with a longer --timeout; "+c.self("member ls")+" shows which members may be switched off")
	}
	return failure(codeFalse, fmt.Sprintf("the node was not ready within %v", limit), fmt.Sprintf("it is %s, quorum %v", s.Phase, s.Quorum), do)
}

// missingFiles says which files the node must still fetch.
func missingFiles(s node.Status) (all string) {
	for _, m := range s.Members {
		all += m.Lacks
	}
	return all
}

// whyUnsettled says why it is not yet safe to stop the next machine, although the node has quorum.
func whyUnsettled(s node.Status) string {
	var gone []string
	learns := false
	for _, m := range s.Health().Missing {
		if m.Role == "voter" {
			gone = append(gone, displayName(m))
		}
	}
	for _, m := range s.Members {
		learns = learns || m.Self && m.Role == "learner"
	}
	switch {
	case len(gone) > 0:
		return "the cluster would lose its majority if another machine stopped: " + strings.Join(gone, ", ") + " is missing already"
	case learns:
		return "it has a copy of the data, and no vote yet"
	}
	return "not all voters are known to be up to date"
}
