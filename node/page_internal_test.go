package node

import (
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/node/internal/events"
)

// The page's first words say whether somebody must do something, and a list that may be
// outdated is never shown as if it were not.
func TestVerdict(t *testing.T) {
	t.Parallel()
	small, silent := []Problem{{Code: "cert-expired"}}, []Problem{{Code: "no-quorum"}}
	for _, c := range []struct {
		s              Status
		text           string
		well, outdated bool
	}{
		{Status{Phase: Running, Quorum: true}, "In order", true, false},
		{Status{Phase: Running, Quorum: true, Problems: small}, "Needs attention", false, false},
		{Status{Phase: Running, Quorum: true, Others: []MachineProblems{{Known: true, Problems: small}}}, "Needs attention", false, false},
		{Status{Phase: Running, Quorum: true, Others: []MachineProblems{{}}}, "In order", true, false},
		{Status{Phase: Running, Quorum: true, Problems: silent}, "No quorum", false, true}, // raft has yet to notice
		{Status{Phase: Running, Quorum: true, Problems: []Problem{{Code: "setting-refused"}}}, "Needs attention", false, false},
		{Status{Phase: Running}, "No quorum", false, true},
		{Status{Phase: Waiting, Problems: []Problem{{Code: "unserved"}}}, "No quorum", false, true},
		{Status{Phase: Forming, Problems: small}, "Not in a cluster yet", false, false},
		{Status{Phase: Blocked, Problems: small}, "Blocked", false, false},
		{Status{Phase: Stopped, Quorum: true}, "Stopped", false, true},
	} {
		if text, well, outdated := verdict(c.s); text != c.text || well != c.well || outdated != c.outdated {
			t.Errorf("%+v: %s, well %t, outdated %t", c.s, text, well, outdated)
		}
	}
}

// The last events are not pushed out by locks that come and go.
func TestEventsOnPage(t *testing.T) {
	t.Parallel()
	n := unstarted(t, Config{})
	n.core.Events.Add(events.Event{Type: "lock_lost", Name: "vip", Text: "lost", Fence: 7})
	for range 2 * events.Kept {
		n.core.Events.Add(events.Event{Type: "lock_acquired", Name: "x"})
	}
	n.core.Events.Add(events.Event{Type: "leader_changed", Text: "raft is led by a"})
	s, last := n.eventsOnPage(time.Now())
	if len(s.Rows) != 2 || s.Rows[0][1].Main[0] != "leader_changed" || strings.Join(s.Rows[1][2].More, " ") != "vip fence 7" || !strings.HasSuffix(last, "-2050") {
		t.Errorf("%s: %+v", last, s.Rows)
	}
}

func TestPatternsLeaveTheNodeWell(t *testing.T) {
	t.Parallel()
	for _, code := range []string{"crash-loop", "queue-stands", "leader-flaps", "setting-refused", "clock-apart"} {
		s := Status{Phase: Running, Quorum: true, Problems: []Problem{{Code: code}}}
		if h := s.Health(); !h.Well || h.Text != "needs attention" {
			t.Errorf("%s: %+v", code, h)
		}
	}
}
