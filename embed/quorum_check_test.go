package embed_test

import (
	"testing"
	"time"
)

// Under overload some calls time out while other writes succeed. They check the quorum record for a majority since they
// started; heartbeats confirm only an earlier one.
func TestWriteConfirmsQuorum(t *testing.T) {
	t.Parallel()
	m := startReady(t, fastConfig(t))
	m.Proof().Proved()
	for range 3 { // the quorumChecker's own read may fall into one round
		began := time.Now()
		if _, err := m.Client().Put(t.Context(), "k", ""); err != nil {
			t.Fatal(err)
		}
		if at := m.Proof().State().Proven; at.Before(began) {
			t.Fatalf("the confirmation is %v older than the write", began.Sub(at))
		}
	}
}
