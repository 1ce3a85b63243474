package vip

import (
	"log/slog"
	"strings"
	"testing"
)

func TestLostRoute(t *testing.T) {
	const route = "10.98.0.0/24 dev lan0"
	for name, tt := range map[string]struct{ setup, change, repair string }{
		"own IPv4 address":    {change: "address del 10.98.0.1/24 dev lan0", repair: "address add 10.98.0.7/24 dev lan0"},
		"own IPv6 address":    {change: "address del fd98::1/64 dev lan0", repair: "address add fd98::7/64 dev lan0 nodad"},
		"route":               {change: "route del " + route, repair: "route add " + route},
		"default elsewhere":   {setup: "route add default dev lan1", change: "route del " + route, repair: "route add " + route},
		"policy routing":      {setup: "route del " + route},
		"second card":         {change: "route add 10.98.0.0/25 dev lan1"},
		"never in the subnet": {setup: "address flush dev lan0 scope global"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newTestLAN(t, 1)
			check(s.Plug(0, 1))
			s.ip(0, tt.setup)
			h := &holder{machine: must(s.open(0, "web", both, "lan0")), monitor: &monitor{nodesRead: true}}
			var log strings.Builder
			h.Logger = slog.New(slog.NewTextHandler(&log, nil))
			check(h.checkNetwork())
			check((&term{machine: h.machine}).renew(longLease()))
			s.ip(0, tt.change)
			err := h.checkHealth(t.Context())
			lost := err != nil && strings.Contains(err.Error(), "lost its route")
			if lost != (tt.repair != "") {
				t.Errorf("after %q: %v", tt.change, err)
			}
			s.ip(0, tt.repair)
			if err := h.checkHealth(t.Context()); err != nil {
				t.Errorf("after %q: %v", tt.repair, err)
			}
			if strings.Contains(log.String(), "now eligible") != lost {
				t.Errorf("route lost: %v; log: %s", lost, &log)
			}
		})
	}
}
