package apps

import (
	"context"
	"fmt"
	"time"

	"github.com/quorate/quorate/embed/appwall"
	"github.com/quorate/quorate/internal/problem"
)

// Begin ends the wait of an application that is moving, on all nodes of this cluster.
func (n *Apps) Begin(ctx context.Context, name string) error {
	if err := n.know(ctx, name); err != nil {
		return err
	}
	if err := n.part(name).Begin(ctx); err != nil {
		return fmt.Errorf("begin application %s: %w", name, err)
	}
	return nil
}

// lacksImport returns a problem while the application waits for its import.
func (s *app) lacksImport() *problem.Problem {
	why := "it is marked as moving, and this cluster does not have the data of its etcd; clients would see an empty store"
	switch state := s.namespace.Import(); {
	case state == appwall.ImportMissing:
	case state == appwall.ImportUnknown && s.n.Member() == nil && time.Since(s.started) >= shutAfter:
		why = "it is marked as moving, and this node has not reached a cluster with the data of its etcd"
	default:
		return nil
	}
	return &problem.Problem{Code: "app-moving", What: "application " + s.Name + " waits for its import", Why: why,
		Do: "if another host has the import, start its node, give all nodes the same cluster, join and start_alone, restart this one, and follow its status; " +
			"if none has and this node is new, stop it, run peer reset --data-dir " + problem.Word(s.n.Dir.Path) + ", and import as docs/from-etcd.md says; " +
			"to begin without data, take start_alone out, and run peer app begin " + s.Name}
}
