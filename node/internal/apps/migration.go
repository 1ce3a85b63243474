package apps

import (
	"context"
	"fmt"
	"time"

	"github.com/quorate/quorate/embed/tenant"
	"github.com/quorate/quorate/internal/problem"
)

// Begin makes all nodes serve a migrating application without waiting for its import.
func (m *Manager) Begin(ctx context.Context, name string) error {
	if err := m.checkExists(ctx, name); err != nil {
		return err
	}
	if err := m.partition(name).Begin(ctx); err != nil {
		return fmt.Errorf("begin application %s: %w", name, err)
	}
	return nil
}

// importProblem returns a problem while the application waits for its import.
func (a *app) importProblem() *problem.Problem {
	why := "it is marked as moving, and this cluster does not have the data of its etcd; clients would see an empty store"
	switch state := a.namespace.Import(); {
	case state == tenant.ImportMissing:
	case state == tenant.ImportUnknown && a.mgr.Member() == nil && time.Since(a.started) >= portCloseDelay:
		why = "it is marked as moving, and this node has not reached a cluster with the data of its etcd"
	default:
		return nil
	}
	return &problem.Problem{
		Code: "app-moving",
		What: "application " + a.Name + " waits for its import",
		Why:  why,
		Do: `if another host has the import, start its node, give all nodes the same "cluster", "join" and "start_alone", restart this one, and follow its status; ` +
			"if none has and this node is new, stop it, run peer reset --data-dir " + problem.ShellQuote(a.mgr.Dir.Path) +
			", and import as docs/from-etcd.md says; " +
			"to begin without data, take start_alone out, and run peer app begin " + a.Name,
	}
}
