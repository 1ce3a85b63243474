package main

import (
	"testing"

	"github.com/quorate/quorate/examples/internal/site"
)

const program = "controller-agents"

// TestControllerAgents checks that gateways follow the table across a controller failure and a wiped cluster.
func TestControllerAgents(t *testing.T) {
	s := site.New(t, ".")
	s.StartOnAll(program, "controller")
	gw1, gw2, gw3 := s.Start(0, program, "agent", "prod", "gw1"), s.Start(1, program, "agent", "prod", "gw2"), s.Start(2, program, "agent", "prod", "gw3")
	gw4 := s.Start(0, program, "agent", "test", "gw4")
	s.Run(t, 0, program, "set", "prod", "listen 443")
	s.Run(t, 2, program, "set", "test", "listen 8443")
	for _, gw := range []*site.Program{gw1, gw2, gw3} {
		gw.WaitFor(t, "version 1: listen 443\n")
	}
	gw4.WaitFor(t, "version 1: listen 8443\n")

	s.Kill(1)
	s.Run(t, 2, program, "set", "prod", "listen 444") // and does not wait for gw2 for ever
	gw1.WaitFor(t, "version 2: listen 444\n")
	gw3.WaitFor(t, "version 2: listen 444\n")

	s.WipeCluster()
	gw1.WaitFor(t, "version 1: listen 444\n")
	gw3.WaitFor(t, "version 1: listen 444\n")
	site.Eventually(t, func() bool { return len(gw4.Matches("version 1: listen 8443\n")) == 2 }, gw4)
}
