package inprocess

import "testing"

// A revocation counts as requested while any call for it is in flight.
func TestRevocations(t *testing.T) {
	var r revocations
	r.Track(1)()
	first, second := r.Track(2), r.Track(2)
	first()
	if r.IsRequested(1) || !r.IsRequested(2) {
		t.Errorf("requested: lease 1 %t, lease 2 %t", r.IsRequested(1), r.IsRequested(2))
	}
	second()
	if r.IsRequested(2) {
		t.Error("a revocation is still requested after its last call")
	}
}
