package bootstrap

import (
	"fmt"
	"strings"
	"testing"

	"github.com/quorate/quorate/bootstrap/rules"
)

// The leader, member 1, is safe to stop only if one of the others is connected to a quorum.
func TestSafeToStopNeedsLinks(t *testing.T) {
	for _, c := range []struct {
		name  string
		links []string // of members 2, 3 and so on; "" if it reports none
		safe  string
	}{
		{"all connected", []string{"123", "123"}, "123"},
		{"followers apart", []string{"12", "13"}, "23"},
		{"one stream is enough", []string{"123", "13"}, "123"},
		{"one reports none", []string{"12", ""}, "123"},
		{"two pairs", []string{"123", "123", "145", "145"}, "2345"},
		{"one is apart", []string{"1234", "1234", "1234", "15"}, "12345"},
		{"one reaches two", []string{"1234", "123", "124", "15"}, "12345"},
	} {
		var list []rules.ListEntry
		for id := range rules.RaftID(len(c.links) + 1) {
			list = append(list, rules.ListEntry{ID: id + 1, Node: fmt.Sprint("n", int(id)+1), UpToDate: true})
		}
		fillLinks(list, 1, func(e rules.ListEntry) *rules.PeerStatus {
			if e.ID == 1 {
				return nil
			}
			a := &rules.PeerStatus{RunningID: e.ID}
			for _, digit := range c.links[e.ID-2] {
				a.Links = append(a.Links, rules.RaftID(digit-'0'))
			}
			return a
		})
		var safe strings.Builder
		for i, e := range withCounters(list, list) {
			if SafeToStop(list, e.ID) {
				fmt.Fprint(&safe, i+1)
			}
			if want := i > 0 && c.links[i-1] != ""; e.LinksKnown != want {
				t.Errorf("%s: %+v", c.name, e)
			}
		}
		if safe.String() != c.safe {
			t.Errorf("%s: safe to stop are %s, want %s", c.name, &safe, c.safe)
		}
	}
}
