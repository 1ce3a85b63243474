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
			t.Fatalf("the check ended with %v, want ErrStopped", err)
		}
		if err := m.CheckCorruption(); !errors.Is(err, embed.ErrStopped) {
			t.Fatalf("a check after the stop ended with %v, want ErrStopped", err)
		}
	}
}

// Members query each other's versions constantly. Stop must still finish: no handler may block on the closed store.
func TestStopDuringPeerRequests(t *testing.T) {
	checkLeaks(t)
	for range 10 {
		m := startReady(t, fastConfig(t))
		var asking sync.WaitGroup
		asked := make(chan struct{}, 2)
		for _, ask := range []func() bool{
			func() bool { return m.ServePeerRequest("/version") == http.StatusOK },
			func() bool { _, err := m.Client().Status(t.Context(), ""); return err == nil },
		} {
			asking.Go(func() {
				for ask() {
					select {
					case asked <- struct{}{}:
					default:
					}
				}
			})
		}
		waitFor(t, "answers", asked)
		stop(t, m)
		asking.Wait()
		if got := m.ServePeerRequest("/version"); got != http.StatusServiceUnavailable {
			t.Fatalf("after the stop: %d", got)
		}
	}
}
