package nodetest

import (
	"fmt"
	"os"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

// SeedVariable is the name of an environment variable. If the variable is set, [Virtual] runs the seeds that it lists,
// instead of the seeds that the test asks for. Its value is one seed, such as "17", or a list such as "3,17,100-200".
const SeedVariable = "QUORATE_SEED"

// maxFailedSeeds stops a run early, since one bug often makes all seeds fail.
const maxFailedSeeds = 3

// Virtual runs fn once for each seed from 1 to seeds, in subtests such as seed=1. Each run gets a fresh etcd server in
// virtual time: the fake clock of testing/synctest.
//
// fn runs inside a testing/synctest bubble, and must follow the rules of that package. In particular, every goroutine
// that fn starts must end. When fn returns, the context of each simulated process of v is cancelled; see
// [Process.Context]. fn need not release the locks that it has taken.
//
// Seeds run on all cores at the same time, so fn must synchronize any state
// that it shares between seeds. Virtual returns when all seeds have ended. A
// seed that fails prints how to repeat it:
//
//	QUORATE_SEED=17 go test -count=1 -run '^TestFailover$' .
//
// That command runs only this seed. QUORATE_SEED also takes lists and ranges, as in QUORATE_SEED=1000-9999. These
// numbers may be higher than the argument seeds. After three seeds have failed, Virtual starts no further seeds.
func Virtual(t *testing.T, seeds int, fn func(t *testing.T, v *VirtualNode)) {
	t.Helper()
	list, err := parseSeeds(os.Getenv(SeedVariable), seeds)
	if err != nil {
		t.Fatal(err)
	}
	var next, failed atomic.Int64
	var workers sync.WaitGroup
	// Start two workers for each core, since some workers are waiting for file I/O.
	for range min(2*runtime.GOMAXPROCS(0), len(list)) {
		workers.Go(func() {
			for failed.Load() < maxFailedSeeds {
				i := int(next.Add(1)) - 1
				if i >= len(list) {
					return
				}
				seed := list[i]
				if !t.Run("seed="+strconv.FormatInt(seed, 10), func(t *testing.T) { runSeed(t, seed, fn) }) {
					failed.Add(1)
				}
			}
		})
	}
	workers.Wait()
	if started := min(int(next.Load()), len(list)); failed.Load() >= maxFailedSeeds && started < len(list) {
		t.Logf("%d seeds failed; %d of %d were not run", failed.Load(), len(list)-started, len(list))
	}
}

func runSeed(t *testing.T, seed int64, fn func(t *testing.T, v *VirtualNode)) {
	dir, remove, err := virtualDir()
	if err != nil {
		t.Fatalf("make a data directory: %v", err)
	}
	defer remove()
	replay := fmt.Sprintf("seed %d failed; repeat it with: %s", seed, replayLine(t.Name(), seed))
	var v *VirtualNode
	ended := false
	defer func() {
		if ended && !t.Failed() {
			return
		}
		if v != nil {
			t.Log(v.formatTrace())
		}
		t.Log(replay)
	}()
	synctest.Test(t, func(t *testing.T) {
		defer func() {
			if p := recover(); p != nil {
				fmt.Fprintln(os.Stderr, replay) // t.Log would be lost, since the panic ends the process
				panic(p)
			}
		}()
		v = startVirtual(t, seed, dir)
		fn(t, v)
	})
	ended = true
}

// replayLine returns the shell command that repeats a seed. That command must be run in the directory of the test's
// package.
func replayLine(test string, seed int64) string {
	parts := strings.Split(test, "/")
	parts = parts[:len(parts)-1] // drop seed=N: the environment variable selects the seed
	for i, p := range parts {
		parts[i] = "^" + regexp.QuoteMeta(p) + "$" // a subtest's name may contain regexp metacharacters
	}
	pattern := strings.ReplaceAll(strings.Join(parts, "/"), "'", `'\''`)
	return fmt.Sprintf("%s=%d go test -count=1 -run '%s' .", SeedVariable, seed, pattern)
}

// parseSeeds parses a value of QUORATE_SEED, and returns its seeds. For an empty value it returns the seeds 1 to n.
func parseSeeds(text string, n int) ([]int64, error) {
	if text == "" {
		list := make([]int64, max(n, 0))
		for i := range list {
			list[i] = int64(i) + 1
		}
		return list, nil
	}
	var list []int64
	for part := range strings.SplitSeq(text, ",") {
		from, to, isRange := strings.Cut(strings.TrimSpace(part), "-")
		if !isRange {
			to = from
		}
		a, errA := strconv.ParseInt(from, 10, 64)
		b, errB := strconv.ParseInt(to, 10, 64)
		areNumbers := errA == nil && errB == nil
		if !areNumbers || b < a || b-a >= maxSeeds {
			return nil, fmt.Errorf("%s=%q names no seeds: write numbers and ranges, such as 17 or 3,17,100-200", SeedVariable, text)
		}
		for i := range b - a + 1 {
			list = append(list, a+i)
		}
	}
	return list, nil
}

const maxSeeds = 10_000_000 // in one range of QUORATE_SEED
