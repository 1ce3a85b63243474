package inprocess

import "testing"

// A revocation counts as requested while any call for it is in flight.
func TestRevocations(t *testing.T) {
	var r revocations
	r.Ask(1)()
	first, second := r.Ask(2), r.Ask(2)
	first()
	if r.IsAsked(1) || !r.IsAsked(2) {
		t.Errorf("asked for: lease 1 %t, lease 2 %t", r.IsAsked(1), r.IsAsked(2))
	}
	second()
	if r.IsAsked(2) {
		t.Error("a lease is asked for after its last call")
	}
}
