//go:build full

package main

import (
	"testing"

	"github.com/quorate/quorate/internal/lan"
	"github.com/quorate/quorate/internal/testenv"
)

const getLeader = "curl -sf -m 5 -u admin:tulip-42 http://localhost/leader"

// pairedSite returns a site of n running and paired boxes.
func pairedSite(t *testing.T, n int) *site {
	if !testenv.All() {
		t.Skip("only QUORATE_TESTS=all pairs real processes")
	}
	l, err := lan.New(n)
	if err != nil {
		t.Skip(err)
	}
	t.Cleanup(l.Close)
	s := newSite(t, l)
	for box := range n {
		s.runCommand(box, "systemctl start acme", "")
		s.runCommand(box, "acme wait-ready --quorum", "")
		if box > 0 {
			s.runCommand(0, "acme invite", "")
			s.runCommand(box, "acme accept K7QF-2M9X-P4T5 --give-up-data", "")
			s.runCommand(box, "acme wait-ready --quorum", "")
		}
	}
	s.runCommand(0, "acme setting set password tulip-42 --secret", "")
	return s
}

// A rotation closes the connections to the leader, and the next calls use the new secret.
func TestRotationClosesConnections(t *testing.T) {
	s := pairedSite(t, 2)
	const listConnections = "ss -tnH state established dport = :" + leaderPort
	for box := range 2 {
		s.runCommand(box, getLeader, "hello from box")
		s.runCommand(box, listConnections, leaderPort)
	}
	s.runCommand(0, "acme secret change", "")
	for box := range 2 {
		s.runCommand(box, listConnections+" | wc -l | sed 's/.*/(& open)/'", "(0 open)")
		s.runCommand(box, getLeader, "hello from box")
	}
}
