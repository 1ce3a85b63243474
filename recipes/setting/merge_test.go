package setting_test

import (
	"context"
	"testing"

	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes/setting"
)

func TestUpdateKeepsNestedFields(t *testing.T) {
	type port struct{ Number int }
	type older struct {
		RPS   int
		Net   struct{ IP string }
		Ports map[string]port
	}
	type newPort struct{ Number, Weight int }
	type newNet struct {
		IP  string
		MTU int
	}
	type newer struct {
		RPS, Burst int
		Net        newNet
		Ports      map[string]newPort
	}
	runVirtual(t, func(t *testing.T, v *nodetest.VirtualNode, ctx context.Context) {
		s := setting.New(v, "limits", newer{})
		must(s.Set(ctx, newer{1, 5, newNet{"10.0.0.1", 9000}, map[string]newPort{"web": {80, 2}, "mail": {25, 3}}}))
		must(setting.New(v, "limits", older{RPS: 7}).Update(ctx, func(o *older) error {
			o.Net.IP = "10.0.0.2"
			delete(o.Ports, "mail")
			return nil
		}))
		if got := s.Load(); got.RPS != 1 || got.Burst != 5 || got.Net != (newNet{"10.0.0.2", 9000}) || len(got.Ports) != 1 || got.Ports["web"].Weight != 2 {
			t.Errorf("got %+v", got)
		}
	})
}
