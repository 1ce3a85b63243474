package command

import (
	"context"
	"time"
)

// The daemon exits if its node hangs for a minute, so that its supervisor restarts it. systemd's
// watchdog and the probes of Kubernetes restart a hung node too. But Docker does not restart a
// container whose health check fails.
const (
	hungEvery = 10 * time.Second
	hungLooks = 6
)

// hung calls healthy periodically. It returns the last error after hungLooks failures in a row, or
// nil when ctx ends. Node.Healthy contacts no other node, so a lost quorum does not stop the
// daemon.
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
