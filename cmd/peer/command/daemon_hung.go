package command

import (
	"context"
	"time"
)

// A node that hangs for a minute ends, so that its supervisor starts it again. systemd's watchdog and
// the probes of Kubernetes do the same from outside, but Docker does not restart a container whose
// health check fails.
const (
	hungEvery = 10 * time.Second
	hungLooks = 6
)

// hung returns the cause once healthy has failed hungLooks times in a row, and nil when ctx ends.
// Healthy asks no other node, so a lack of quorum ends no node.
func hung(ctx context.Context, healthy func(context.Context) error) error {
	t := time.NewTicker(hungEvery)
	defer t.Stop()
	for bad := 0; ; {
		select {
		case <-ctx.Done():
			return nil
		case <-t.C:
		}
		try, cancel := context.WithTimeout(ctx, hungEvery/2)
		err := healthy(try)
		cancel()
		switch {
		case ctx.Err() != nil:
			return nil
		case err == nil:
			bad = 0
		default:
			if bad++; bad == hungLooks {
				return err
			}
		}
	}
}
