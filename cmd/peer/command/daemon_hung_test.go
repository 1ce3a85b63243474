package command

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// A hung node exits after a minute. A healthy node does not, nor does one with repeated shorter stalls.
func TestHungNodeExits(t *testing.T) {
	stuck := errors.New("no answer from the disk")
	for name, tt := range map[string]struct {
		sick func(time.Duration) bool
		want time.Duration // 0: it keeps running
	}{
		"well":               {func(time.Duration) bool { return false }, 0},
		"hangs from 30s on":  {func(at time.Duration) bool { return at >= 30*time.Second }, 85 * time.Second},
		"hangs now and then": {func(at time.Duration) bool { return at%time.Minute < 50*time.Second }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
				defer cancel()
				start := time.Now()
				err := detectHang(ctx, func(ctx context.Context) error {
					if !tt.sick(time.Since(start)) {
						return nil
					}
					<-ctx.Done() // like a read from a hung disk
					return stuck
				})
				took := time.Since(start)
				if (tt.want == 0 && (err != nil || took != time.Hour)) || (tt.want != 0 && (!errors.Is(err, stuck) || took != tt.want)) {
					t.Errorf("after %v: %v", took, err)
				}
			})
		})
	}
}
