package command

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/internal/helper"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node"
)

func runCommand() *cli.Command {
	return command(&cli.Command{
		Name:  "run",
		Usage: "run a node as a daemon, from a configuration",
		Description: "Takes each key from the flags, else from the environment, else from the file. A key's\n" +
			"variable is PEER_ followed by the key in upper case; commas separate the items of a\n" +
			"list. Machines that use the same file form one cluster. config check finds mistakes in\n" +
			"the configuration. config show says where each value comes from.\n\n" +
			"The node tells systemd that it is ready as soon as it listens. To wait for quorum, use\n" +
			"wait-ready --usable. Exits with 78 if you must fix something first. If peer lock runs\n" +
			"this command, PEER_SOCKET names the node that peer lock uses, and does not configure\n" +
			"this node.",
		Flags: append(configFlags(),
			&cli.StringFlag{Name: "log-level", Usage: "log to stderr at `LEVEL` and above: debug, info, warn, error", Value: "info"}),
	}, runRun)
}

func runRun(c *call) error {
	defer helper.ReapOrphans()()
	c.app.ErrWriter = forJournal(c.app.ErrWriter)
	log, err := c.logger()
	if err != nil {
		return err
	}
	s, err := c.settings()
	if err != nil {
		return err
	}
	if err := s.demand(); err != nil {
		return err
	}
	if err := s.complete(); err != nil {
		return err
	}
	for _, note := range s.notes() {
		log.Warn(note)
	}
	if err := s.checkDNS(c.ctx); err != nil { // check this before the node joins a cluster
		return err
	}
	s.Logger = log
	up := supervisor{log: log}
	started := up.starting()
	n, err := node.Start(c.ctx, s.Config)
	started()
	switch {
	case err == nil:
	case c.ctx.Err() != nil:
		return nil // the daemon was asked to stop while the node was starting
	default:
		return s.startError(err)
	}
	stopDNS, err := s.startDNS(n)
	if err != nil {
		n.Close()
		return err
	}
	defer stopDNS()
	log.Info("started", "name", s.Name, "cluster", n.Status().Cluster, "data_dir", n.DataDir(), "socket", n.Socket())
	return c.serve(n, up)
}

// serve runs the node until a signal stops it, or until the node stops on its own.
func (c *call) serve(n *node.Node, up supervisor) error {
	up.tell("READY=1", "STATUS="+headline(n.Status()))
	interval, err := watchdog()
	if err != nil {
		up.log.Error("cannot read the watchdog's interval, so the watchdog is not notified", "err", err)
	}
	var feed <-chan time.Time
	if interval > 0 {
		t := time.NewTicker(interval / 3)
		defer t.Stop()
		feed = t.C
	}
	look := time.NewTicker(time.Second)
	defer look.Stop()
	was, last := "", ""
	var alone stranded
	watched, cancel := context.WithCancel(c.ctx)
	hangs := make(chan error, 1)
	var watch sync.WaitGroup
	watch.Go(func() { hangs <- hung(watched, n.Healthy) })
	defer watch.Wait()
	defer cancel()
	for {
		select {
		case <-c.ctx.Done():
			up.tell("STOPPING=1", "STATUS=stopping")
			if err := n.Close(); err != nil {
				return &coded{codeError, fmt.Errorf("stop the node: %w", err)} // exit with 1, not with the signal's code
			}
			return nil
		case <-n.Done():
			up.tell("STOPPING=1", "STATUS=the node ended")
			err := n.Err()
			n.Close()
			return endError(err)
		case err := <-hangs:
			if err == nil { // a signal is stopping the daemon
				continue
			}
			up.tell("STOPPING=1", "STATUS=the node hangs")
			n.Close()
			return failure(codeError, "the node hangs", err.Error(), "no action is needed if the node is restarted automatically; if this happens again, look for disk errors: dmesg")
		case <-look.C:
			s := n.Status()
			if err := alone.look(n.Socket(), s); err != nil {
				up.tell("STOPPING=1", "STATUS=nobody can reach the node")
				n.Close()
				return err
			}
			now := headline(s)
			stays := now == last // report a change only if it is seen twice: one request may go unanswered
			last = now
			if now != was && (stays || was == "") {
				was = now
				up.tell("STATUS=" + now)
				if s.Phase == node.Running { // in earlier phases, the logged problems say what the node waits for
					up.log.Info(now)
				}
			}
		case <-feed:
			up.feed(c.ctx, interval/3, n.Healthy)
		}
	}
}

// startError adds the exit code to an error of node.Start. If the cause may be temporary, the code
// is 1, and systemd restarts the node.
func (s *settings) startError(err error) error {
	var p *problem.Error
	switch {
	case errors.Is(err, node.ErrRestartProcess):
		return err
	case errors.Is(err, syscall.EADDRNOTAVAIL), errors.Is(err, bootstrap.ErrAdvertise) && !errors.Is(err, bootstrap.ErrJoin) && s.Advertise == "" && s.Listen == "":
		return &coded{codeError, err} // the network may not be up yet, so a restart can help
	case scarce(err):
		return &coded{codeError, err}
	case errors.As(err, &p):
		return s.explain(err)
	}
	return err
}

// scarce reports whether the node did not start because the machine lacks disk space, memory or
// open files. Such a shortage can end on its own, for example when a log is rotated. The node
// should then start without an operator's help.
func scarce(err error) bool {
	return errors.Is(err, rpctypes.ErrNoSpace) || slices.ContainsFunc([]error{syscall.ENOSPC, syscall.EDQUOT, syscall.EFBIG, syscall.ENOMEM, syscall.ENFILE},
		func(e error) bool { return errors.Is(err, e) })
}
