//go:build full

package main

import (
	"testing"

	"github.com/quorate/quorate/internal/lan"
	"github.com/quorate/quorate/internal/testenv"
)

// TestMistypedAddress checks that a typo does not silently remove the working address.
func TestMistypedAddress(t *testing.T) {
	testenv.Long(t)
	l, err := lan.New(1)
	if err != nil {
		t.Skip(err)
	}
	t.Cleanup(l.Close)
	s := newSite(t, l)
	s.runCommand(0, "systemctl start acme", "")
	s.runCommand(0, "acme wait-ready", "")
	for _, tc := range []struct{ address, status string }{
		{"10.98.0.100/24", "in order"},
		{"10.98.0,101/24", "is not like"},
		{"10.98.0.255/24", "the whole subnet"},
		{"10.98.0.1/24", "an address of this machine already"},
		{"10.98.0.100/24", "in order"},
		{"10.89.0.100/24", "in no subnet of this box"},
	} {
		s.runCommand(0, "acme setting set address "+tc.address, "")
		s.runCommand(0, "acme status", tc.status)
		s.runCommand(0, "ip address", "10.98.0.100/32")
	}
	s.runCommand(0, "ip address add 10.89.0.1/24 dev lan0", "")
	s.runCommand(0, "acme setting set address 10.89.0.100/24", "") // as the refusal advises
	s.runCommand(0, "ip address", "10.89.0.100/32")
	s.runCommand(0, "acme status", "in order")
	if testenv.All() { // it takes 20 s
		s.runCommand(0, "acme setting set address 10.88.0.100/24", "")
		s.runCommand(0, "systemctl restart acme", "") // the box forgets the former address
		s.runCommand(0, "acme status", "no machine has the virtual IP 10.88.0.100 … no address of its own in that subnet")
	}
}
