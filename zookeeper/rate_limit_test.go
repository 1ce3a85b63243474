package zookeeper

import (
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// A new server starts with an empty bucket, so the others see a deficit for as long as it writes at its full rate.
func TestAServerThatStartsInAFloodStarvesNoOther(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		s.quota = smallQuota
		old := s.port("old").connect()
		old.do(create("/n", "", persistent))
		large := set("/n", strings.Repeat("x", 4<<10))
		for range smallQuota / 4 / (4 << 10) {
			old.do(large)
		}
		young, start := s.port("young").connect(), time.Now()
		var flood sync.WaitGroup
		defer flood.Wait()
		flood.Go(func() {
			for ok := true; ok && time.Since(start) < time.Minute; _, ok = young.next() {
				young.send(large)
			}
		})
		s.Elapse(10 * time.Second)
		for range 10 {
			sentAt := time.Now()
			old.do(set("/n", "small"))
			if time.Since(sentAt) > time.Second {
				s.Errorf("a small write took %v", time.Since(sentAt))
				return
			}
		}
	})
}

func TestManyServersKeepToOneBudget(t *testing.T) {
	const budget, minutes = 1 << 20, 30
	for _, servers := range []int{1, 2, 5, 20} {
		for _, size := range []int64{budget / 100, budget / 2} {
			limiters := make([]rateLimiter, servers)
			var sum int64
			start := time.Unix(0, 0)
			for now := start; now.Sub(start) < minutes*time.Minute; now = now.Add(100 * time.Millisecond) {
				for writer := range limiters {
					if _, delay := limiters[writer].take(now, budget); delay > 0 {
						continue
					}
					sum += size
					for i := range limiters {
						limiters[i].spend(now, size, budget)
						limiters[i].recordWrite(now, strconv.Itoa(writer), size, i == writer)
					}
				}
			}
			// Beside the burst, each server may be two entries ahead.
			if limit := (minutes+1)*budget + 2*int64(servers)*size; sum > limit || sum < minutes*budget {
				t.Errorf("%d servers wrote %.1f budgets in %d minutes, in entries of %d bytes", servers, float64(sum)/budget, minutes, size)
			}
		}
	}
}
