package main

import (
	"context"
	"log/slog"
	"os"
	"os/exec"
	"time"

	"github.com/quorate/quorate/node"
)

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
			return n.LockMaintenance(ctx, node.LockMaintenanceOptions{Reason: updateReason, AcceptOutage: true})
		}
		// A lock with another reason belongs to another updater, such as that of the operating system.
		if lock := n.Status().Maintenance; lock != nil && lock.Reason == updateReason && healthy() == nil {
			if _, err := n.UnlockMaintenance(ctx); err != nil { // it does nothing on the other machines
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
