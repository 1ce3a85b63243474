package members

import (
	"context"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/node/internal/env"
)

// maxPause limits a pause, because operators forget to end one, and no lost machine is replaced meanwhile.
const maxPause = 24 * time.Hour

// Pause keeps unreachable members on the list for the time d.
func (m *Members) Pause(ctx context.Context, d time.Duration) error {
	if m.Cluster() == nil {
		return env.StandaloneError("no other node can replace it, so there is nothing to pause")
	}
	if d < 0 || d > maxPause {
		return membershipError("pause-range", fmt.Sprintf("a pause of %v is not possible", d),
			"a member that is lost during a pause is not replaced", "use a duration of up to 24h, or 0s to end a pause")
	}
	if d == 0 {
		if _, err := m.Etcd().Delete(ctx, env.PauseKey); err != nil {
			return fmt.Errorf("end the pause: %w", err)
		}
		return nil
	}
	lease, err := m.Etcd().Grant(ctx, int64((d+time.Second-1)/time.Second))
	if err == nil {
		_, err = m.Etcd().Put(ctx, env.PauseKey, "", clientv3.WithLease(lease.ID))
	}
	if err != nil {
		return fmt.Errorf("pause: %w", err)
	}
	return nil
}
