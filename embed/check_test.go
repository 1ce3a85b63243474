package embed_test

import (
	"errors"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/quorate/quorate/embed"
)

// A check during or after Stop must not read the closed store, which would crash the process.
func TestCheckCorruptionWhileStopping(t *testing.T) {
	checkLeaks(t)
	for range 20 {
		m := startReady(t, fastConfig(t))
		for range 10 {
			if _, err := m.Client().Put(t.Context(), "k", strings.Repeat("v", 100_000)); err != nil {
				t.Fatal(err)
			}
		}
		running, ended := make(chan struct{}), make(chan error, 1)
		go func() {
			for i := 0; ; i++ {
				if i == 2 {
					close(running)
				}
				if err := m.CheckCorruption(); err != nil {
					ended <- err
					return
				}
			}
		}()
		waitFor(t, "checks run", running)
		stop(t, m)
		if err := <-ended; !errors.Is(err, embed.ErrStopped) {
			t.Fatalf("the check returned %v, want ErrStopped", err)
		}
		if err := m.CheckCorruption(); !errors.Is(err, embed.ErrStopped) {
			t.Fatalf("a check after Stop returned %v, want ErrStopped", err)
		}
	}
}

// Members query each other's versions constantly. Stop must still finish: no handler may block on the closed store.
func TestStopDuringPeerRequests(t *testing.T) {
	checkLeaks(t)
	for range 10 {
		m := startReady(t, fastConfig(t))
		var wg sync.WaitGroup
		responded := make(chan struct{}, 2)
		for _, request := range []func() bool{
			func() bool { return m.ServePeerRequest("/version") == http.StatusOK },
			func() bool { _, err := m.Client().Status(t.Context(), ""); return err == nil },
		} {
			wg.Go(func() {
				for request() {
					select {
					case responded <- struct{}{}:
					default:
					}
				}
			})
		}
		waitFor(t, "a response", responded)
		stop(t, m)
		wg.Wait()
		if got := m.ServePeerRequest("/version"); got != http.StatusServiceUnavailable {
			t.Fatalf("after the stop: %d", got)
		}
	}
}
