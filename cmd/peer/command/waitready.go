package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/cmd/peer/internal/cmdline"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node"
)

func waitReadyCommand(o Options) *cli.Command {
	return command(&cli.Command{
		Name:  "wait-ready",
		Usage: "wait until the node is running, usable, or safe to stop",
		Description: "Waits until a node runs on the socket and does not hang. The node may be started after\n" +
			"this command.\n\n" +
			"In a rolling upgrade, use --safe-to-stop before you stop a node, and --quorum after you\n" +
			"start it. --quorum succeeds even while another voter is down. --safe-to-stop reserves\n" +
			"nothing, so stop one node at a time, or use maintenance lock. With fewer than three\n" +
			"voters it fails on a voter.\n\n" +
			"--live is for liveness probes. It needs no quorum, and succeeds while the node starts.\n\n" +
			"Exits with 3 when the timeout expires, or with 4 if only quorum was missing.",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "quorum", Usage: "wait until this node has quorum, its final role (such as voter) and its files", DisableDefaultText: true},
			&cli.BoolFlag{Name: "safe-to-stop", Usage: "wait until the cluster would keep quorum without this node, and no other machine holds the maintenance lock", DisableDefaultText: true},
			&cli.BoolFlag{Name: "usable", Usage: "wait until programs can use the cluster", DisableDefaultText: true},
			&cli.BoolFlag{Name: "live", Usage: "wait only until the node responds", DisableDefaultText: true},
			timeoutFlag("give up after `D`; 0 means no limit", time.Minute), socketFlag(o),
		},
	}, runWaitReady)
}

func runWaitReady(c *call) error {
	asClient := cmdline.FlagOf(c.flags.Command.Flags, "config") != nil && c.flags.IsSet("config")
	if c.flags.Bool("safe-to-stop") && (c.chosenApp() != "" || asClient) {
		return c.usage("--safe-to-stop needs the node's own socket", "run it on the machine that you want to stop, without --config and --app")
	}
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
	if err == nil && c.flags.Bool("safe-to-stop") {
		return c.waitSafeToStop(ctx)
	}
	if err == nil && c.flags.Bool("quorum") {
		c.warnOfMissingVoters(ctx)
	}
	if err == nil || c.ctx.Err() != nil || ctx.Err() == nil {
		return err
	}
	noQuorum := errors.Is(err, node.ErrNoQuorum)
	// The timeout interrupted the final attempt, so ask once more why the node is not ready.
	statusCtx, cancel := context.WithTimeout(c.ctx, diagnoseTimeout)
	defer cancel()
	s, serr := c.remote().Status(statusCtx)
	limit := c.flags.Duration("timeout")
	do := c.commandText("status") + " --socket " + problem.ShellQuote(c.socket()) + " shows its problems"
	switch {
	case noQuorum && serr != nil:
		return &codedError{codeNoQuorum, err}
	case noQuorum:
		return failure(codeNoQuorum, fmt.Sprintf("the node had no quorum within %v", limit), noQuorumReason(s, "a majority of the members is unreachable"), do)
	case serr != nil:
		return &codedError{codeFalse, serr}
	case hangs:
		return failure(codeFalse, fmt.Sprintf("the node hangs, or did not respond within %v", limit),
			err.Error(),
			"if this continues, restart the node, and look for disk errors: dmesg")
	case s.Phase == node.Running && s.Quorum && missingFiles(s) != "":
		return failure(codeFalse, fmt.Sprintf("do not stop another node: this node did not receive its files within %v", limit), printable(missingFiles(s)),
			"wait again, with a longer --timeout; "+c.commandText("files ls")+" shows which machines have them")
	case s.Phase == node.Running && s.Quorum:
		return failure(codeFalse, fmt.Sprintf("do not stop another node: this node did not reach its final role within %v", limit), unsettledReason(s),
			"wait again, with a longer --timeout; "+c.commandText("member ls")+" shows which members are safe to stop")
	}
	why := fmt.Sprintf("it is %s, quorum %v", s.Phase, s.Quorum)
	if len(s.Problems) > 0 {
		why += ": " + printable(s.Problems[0].What)
	}
	return failure(codeFalse, fmt.Sprintf("the node was not ready within %v", limit), why, do)
}

// waitSafeToStop polls until the node is safe to stop. It fails at once if the cluster is too small for that.
func (c *call) waitSafeToStop(ctx context.Context) error {
	const what = "this node is not safe to stop"
	var reason error
	for {
		err := c.remote().SafeToStop(ctx)
		if err == nil {
			c.warnOfUncheckedStop(ctx)
			return nil
		}
		if ctx.Err() != nil {
			reason = cmp.Or(reason, err)
			break
		}
		if reason == nil {
			if s, serr := c.remote().Status(ctx); serr == nil && isVoterOfSmallCluster(s) {
				return failure(codeFalse, what, "with fewer than three voters, stopping a voter loses quorum",
					"plan for downtime and skip this check, or add machines; see docs/upgrading.md")
			}
			c.logf("waiting: %v", err)
		}
		reason = err
		wait.Sleep(ctx, 250*time.Millisecond)
	}
	code := codeFalse
	if errors.Is(reason, node.ErrNoQuorum) {
		code = codeNoQuorum
	}
	return c.unlessInterrupted(failure(code, what, reason.Error(), "keep it running until that is repaired; see "+c.commandText("member ls")))
}

// warnOfUncheckedStop says what the node had to assume when it found itself safe to stop.
func (c *call) warnOfUncheckedStop(ctx context.Context) {
	s, _ := c.remote().Status(ctx) // without a status there is nothing to say
	for _, m := range s.Members {
		if m.Self && m.Unchecked != "" {
			c.logf("warning: not checked %s", printable(m.Unchecked))
		}
	}
}

// isVoterOfSmallCluster reports whether this node votes in a working cluster of one or two machines.
func isVoterOfSmallCluster(s node.Status) bool {
	return s.Quorum && len(s.Members) < 3 && slices.ContainsFunc(s.Members, func(m node.MemberStatus) bool { return m.Self && m.Role == "voter" })
}

// warnOfMissingVoters warns that readiness does not make it safe to stop another node.
func (c *call) warnOfMissingVoters(ctx context.Context) {
	s, err := c.remote().Status(ctx)
	if missing := missingVoters(s); err == nil && len(missing) > 0 {
		c.logf("warning: cannot reach %s; before you stop a node, run %s on it", strings.Join(missing, ", "), c.commandText("wait-ready --safe-to-stop"))
	}
}

func missingVoters(s node.Status) (names []string) {
	for _, m := range s.Health().Missing {
		if m.Role == "voter" {
			names = append(names, displayName(m))
		}
	}
	return names
}

// missingFiles says which files the node must still fetch.
func missingFiles(s node.Status) (all string) {
	for _, m := range s.Members {
		all += m.Lacks
	}
	return all
}

// unsettledReason says why it is not yet safe to stop the next machine, although the node has quorum.
func unsettledReason(s node.Status) string {
	missing := missingVoters(s)
	isLearner := false
	for _, m := range s.Members {
		isLearner = isLearner || (m.Self && m.Role == "learner")
	}
	switch {
	case len(missing) > 0:
		return "the cluster would lose quorum if another node stopped: " + strings.Join(missing, ", ") + " is missing already"
	case isLearner:
		return "it is a learner, and has not been promoted yet"
	}
	return "not all voters are known to be up to date"
}
