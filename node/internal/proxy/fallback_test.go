package proxy

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/fallback"
)

// Returning early must not change the result of the comparison.
func TestCompareLatencyReturnsEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ms = time.Millisecond
		read := func(d time.Duration) func(context.Context) error {
			return func(ctx context.Context) error { wait.Sleep(ctx, d); return ctx.Err() }
		}
		for own := 3 * ms; own < 1200*ms; own += 50 * ms {
			for other := ms; other < 1200*ms; other += 50 * ms {
				began := time.Now()
				got, want := compareLatency(t.Context(), read(own), read(other)),
					fallback.Latencies{Local: min(own, fallback.ProbeTimeout), Remote: min(other, fallback.ProbeTimeout)}
				if took := time.Since(began); got.LocalLags() != want.LocalLags() || (other <= 250*ms && took > 500*ms) {
					t.Errorf("%+v ends after %v as %+v", want, took, got)
				}
			}
		}
	})
}
