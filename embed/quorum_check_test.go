package embed_test

import (
	"testing"
	"time"
)

// In a flood, calls run out of time beside writes that succeed. They ask the quorum record whether there was a majority
// since they began. Heartbeats confirm only that there was one some time ago.
func TestWriteConfirmsQuorum(t *testing.T) {
	t.Parallel()
	m := startReady(t, fastConfig(t))
	m.Proof().Proved()
	for range 3 { // the quorumChecker's own read may fall into one round
		began := time.Now()
		if _, err := m.Client().Put(t.Context(), "k", ""); err != nil {
			t.Fatal(err)
		}
		if at := m.Proof().Look().Proven; at.Before(began) {
			t.Fatalf("the proof is %v older than the write", began.Sub(at))
		}
	}
}
