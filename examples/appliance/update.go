package main

import (
	"context"
	"log/slog"
	"os"
	"os/exec"
	"time"

	"github.com/quorate/quorate/node"
)

// updateReason tells acme's lock from that of an operator, or of the operating system's updater.
const updateReason = "acme updates itself"

// awaitUpdate returns nil when acme's binary has been replaced, and it is this machine's turn to restart. The process
// then exits, and systemd starts the new binary. That process releases the lock once healthy returns nil, so a broken
// version stops the rollout at its first machine.
func awaitUpdate(ctx context.Context, n *node.Node, healthy func() error) error {
	path, err := exec.LookPath(os.Args[0])
	if err != nil {
		return err
	}
	running, err := os.Stat(path)
	if err != nil {
		return err
	}
	for tick := time.Tick(time.Second); ; {
		if installed, err := os.Stat(path); err == nil && !os.SameFile(installed, running) {
			slog.Info("a new version is installed; waiting for the maintenance lock")
			return n.LockMaintenance(ctx, node.LockMaintenanceOptions{Reason: updateReason, MatchReason: true, AcceptOutage: true})
		}
		if lock := n.Status().Maintenance; lock != nil && lock.Reason == updateReason && healthy() == nil {
			// This does nothing on the other machines, or if another updater has taken the lock meanwhile.
			if _, err := n.UnlockMaintenance(ctx, node.UnlockMaintenanceOptions{Reason: updateReason}); err != nil {
				return err
			}
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick:
		}
	}
}
