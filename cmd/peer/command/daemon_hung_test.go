package command

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// A node that hangs is ended after a minute. One that hangs for less, again and again, is not, nor is
// one that is well.
func TestHungNodeExits(t *testing.T) {
	stuck := errors.New("no answer from the disk")
	for name, tt := range map[string]struct {
		sick func(time.Duration) bool
		want time.Duration // 0: it goes on
	}{
		"well":               {func(time.Duration) bool { return false }, 0},
		"hangs from 30s on":  {func(at time.Duration) bool { return at >= 30*time.Second }, 85 * time.Second},
		"hangs now and then": {func(at time.Duration) bool { return at%time.Minute < 50*time.Second }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
				defer cancel()
				began := time.Now()
				err := detectHang(ctx, func(ctx context.Context) error {
					if !tt.sick(time.Since(began)) {
						return nil
					}
					<-ctx.Done() // as a read that no disk answers
					return stuck
				})
				took := time.Since(began)
				if (tt.want == 0 && (err != nil || took != time.Hour)) || (tt.want != 0 && (!errors.Is(err, stuck) || took != tt.want)) {
					t.Errorf("after %v: %v", took, err)
				}
			})
		})
	}
}
