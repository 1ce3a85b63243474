package embed_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/listen"
	"github.com/quorate/quorate/internal/testenv"
)

const testTimeout = time.Minute

// freeURL returns a peer URL on a reserved port.
func freeURL(t testing.TB) string {
	t.Helper()
	port, release, err := listen.ReservePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(release)
	return fmt.Sprint("http://127.0.0.1:", port)
}

// fastConfig configures a single member with fast ticks and no fsync.
func fastConfig(t testing.TB) embed.Config {
	return embed.Config{
		Name: "a", Dir: t.TempDir(), PeerURL: freeURL(t),
		Tick: 10 * time.Millisecond, Election: 100 * time.Millisecond,
		NoFsync: true, MinFreeBytes: -1,
	}
}

// start starts a member and stops it during the test's cleanup.
func start(t testing.TB, c embed.Config) *embed.Member {
	t.Helper()
	m, err := embed.Start(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { stop(t, m) })
	return m
}

// startReady starts a member and waits until it is ready.
func startReady(t testing.TB, c embed.Config) *embed.Member {
	t.Helper()
	m := start(t, c)
	waitFor(t, "ready", m.Ready())
	return m
}

func stop(t testing.TB, m *embed.Member) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	if err := m.Stop(ctx); err != nil {
		t.Error("stop:", err)
	}
}

func waitFor(t testing.TB, what string, c <-chan struct{}) {
	t.Helper()
	select {
	case <-c:
	case <-time.After(testTimeout):
		t.Fatal("timed out waiting for", what)
	}
}

// eventually polls ok for up to testTimeout.
func eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	testenv.Eventually(t, testTimeout, what, ok)
}

// checkLeaks fails the test if it leaks a goroutine. It is for tests that are not parallel, because they are CPU-bound
// or measure real time; TestMain finds the leaks of the others. It waits for etcd's idle peer connections, since there
// is no hook to close them.
func checkLeaks(t testing.TB) {
	t.Helper()
	t.Cleanup(func() {
		if err := testenv.FindLeaks(); err != nil {
			t.Error(fmt.Errorf("leak: %w", err))
		}
	})
}
