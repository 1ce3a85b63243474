package embed

import "testing"

// A lease is asked for as long as any call to end it is under way.
func TestRevocations(t *testing.T) {
	var r revocations
	r.ask(1)()
	first, second := r.ask(2), r.ask(2)
	first()
	if r.isAsked(1) || !r.isAsked(2) {
		t.Errorf("asked for: lease 1 %t, lease 2 %t", r.isAsked(1), r.isAsked(2))
	}
	if second(); r.isAsked(2) {
		t.Error("a lease is asked for after its last call")
	}
}
