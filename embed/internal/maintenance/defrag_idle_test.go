package maintenance

import (
	"testing"
	"time"
)

func TestIdleDefragPolicy(t *testing.T) {
	const mib = 1 << 20
	for name, c := range map[string]struct {
		sample fileSample
		step   defragAction
		after  time.Duration
	}{
		"a follower":         {fileSample{size: 200 * mib, inUse: 100 * mib, voters: 3, connected: true}, defragWithLock, followerDefragDelay},
		"the copy of a pair": {fileSample{size: 200 * mib, inUse: 100 * mib, voters: 1, connected: true}, defragWithLock, followerDefragDelay},
		"the leader": {fileSample{size: 200 * mib, inUse: mib, voters: 3, connected: true, leader: true, justStarted: true},
			yieldFirst, leaderDefragDelay},
		"a voter is missing":            {fileSample{size: 200 * mib, inUse: mib, voters: 3}, skipDefrag, 0},
		"less than half is free":        {fileSample{size: 400 * mib, inUse: 201 * mib, voters: 3, connected: true}, skipDefrag, 0},
		"little is free":                {fileSample{size: 64 * mib, inUse: mib, voters: 3, connected: true}, skipDefrag, 0},
		"a sole voter":                  {fileSample{size: 400 * mib, inUse: 100 * mib, voters: 1, leader: true}, skipDefrag, 0},
		"a sole voter at its start":     {fileSample{size: 400 * mib, inUse: 100 * mib, voters: 1, leader: true, justStarted: true}, defragNow, 0},
		"a sole voter with little data": {fileSample{size: 400 * mib, inUse: mib, voters: 1, leader: true}, defragNow, followerDefragDelay},
	} {
		var s idlePolicy
		began := time.Unix(1e9, 0)
		step, after := skipDefrag, time.Duration(0)
		for d := time.Duration(0); d < time.Hour && step == skipDefrag; d += time.Second {
			c.sample.at = began.Add(d)
			step = s.decide(c.sample)
			if step != skipDefrag {
				after = d
			}
		}
		if step != c.step || after != c.after {
			t.Errorf("%s: step %d after %v, want %d after %v", name, step, after, c.step, c.after)
		}
		s.lastDefrag, c.sample.at = c.sample.at, c.sample.at.Add(minDefragInterval-time.Second)
		if s.decide(c.sample) != skipDefrag {
			t.Errorf("%s: twice a day", name)
		}
	}
}
