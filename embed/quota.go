package embed

import (
	"fmt"
	"os"
	"strings"

	"go.etcd.io/etcd/server/v3/storage/mvcc"

	"github.com/quorate/quorate/embed/internal/maintenance"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/problem/field"
	"github.com/quorate/quorate/internal/wait"
)

// A member whose file reaches its own quota stops the writes of all members. So a quota above the default takes effect
// only once all members have it.

// QuotasKey has one line "NAME BYTES" for each member, with its Config.QuotaBytes. The program keeps it up to
// date. Without the key, all members count as having the default.
const QuotasKey = "/quorate/v1/members/database"

// commonQuota returns the effective quota, given the member's own, the cluster size and the value of QuotasKey.
func commonQuota(own int64, members int, quotas string) int64 {
	if members <= 1 {
		return own
	}
	if quotas == "" {
		return min(own, defaultQuota)
	}
	for line := range strings.Lines(quotas) {
		var name string
		var bytes int64
		fmt.Sscan(line, &name, &bytes) // a malformed line counts as the default
		own = min(own, max(bytes, defaultQuota))
	}
	return own
}

// quota returns the effective quota, which is negative if there is none.
func (m *Member) quota() int64 { return m.gates.Quota.EffectiveQuota(m.cfg.QuotaBytes) }

// pollQuotas keeps the common quota up to date.
func (m *Member) pollQuotas() {
	for ok := true; ok; ok = wait.Sleep(m.ctx, sampleInterval) {
		_ = m.runAttached(func() error { // after an error the last value remains
			r, err := m.readStore([]byte(QuotasKey), nil, mvcc.RangeOptions{})
			if err != nil || r.Rev <= 1 { // a new member has no data yet
				return err
			}
			quotas := ""
			for _, kv := range r.KVs {
				quotas = string(kv.Value)
			}
			m.gates.Quota.ClusterQuota.Store(commonQuota(m.cfg.QuotaBytes, len(m.Members()), quotas))
			return nil
		})
	}
}

// checkAndSaveQuota refuses a quota that was lowered below the data, such as by a forgotten configuration line.
func checkAndSaveQuota(c Config) error {
	previous, quota := c.dir().Quota(), c.QuotaBytes
	if fi, err := os.Stat(c.dir().DB()); err == nil && previous > quota && fi.Size() > quota/8*7 {
		return problem.Refuse(ErrConfig, "database-lowered",
			fmt.Sprintf("the database may hold only %d MiB, and its file has %d MiB", quota>>20, fi.Size()>>20),
			"the data grew under a higher limit; with this one, the member would stop the writes of the whole cluster",
			fmt.Sprintf("set "+field.Database+" to %dMiB again; to lower it, delete data first, and wait until peer status shows a smaller file", previous>>20))
	}
	if quota <= defaultQuota {
		quota = 0
	}
	if previous != quota {
		_ = c.dir().NoteQuota(quota) // a full disk must not keep the member from starting
	}
	return nil
}

// QuotaResume returns a size in bytes. After the quota was reached, writes resume
// when no more than that size is in use.
func QuotaResume(quota int64) int64 { return maintenance.QuotaResume(quota) }
