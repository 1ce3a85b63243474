package setting_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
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

func TestValueMustReadBack(t *testing.T) {
	type site struct{ Name string }
	runVirtual(t, func(t *testing.T, v *nodetest.VirtualNode, ctx context.Context) {
		_, err := setting.New(v, "site", site{}).Set(ctx, site{"B\xfcro"})
		if !errors.Is(err, setting.ErrRefused) || !strings.Contains(err.Error(), "value.Name") {
			t.Errorf("got %v", err)
		}
	})
}

func TestUpdateOfListWithoutIDs(t *testing.T) {
	type older struct{ On bool }
	type newer struct {
		On   bool
		VLAN int
	}
	runVirtual(t, func(t *testing.T, v *nodetest.VirtualNode, ctx context.Context) {
		events := 0
		p := v.Process("older", recipes.Options{Notify: func(e recipes.Event) {
			if e.Type == "value_altered" {
				events++
			}
		}})
		s := setting.New(v, "ports", []newer{})
		for _, c := range []struct {
			ports []older
			opts  setting.SetOptions
			want  string
		}{
			{[]older{{}, {true}}, setting.SetOptions{}, "[{false 1} {false 2} {true 3}], refused true, 0 events"},
			{[]older{{}, {true}}, setting.SetOptions{DropUnknown: true}, "[{false 0} {true 0}], refused false, 0 events"},
			{[]older{{}, {}, {}}, setting.SetOptions{}, "[{false 1} {false 2} {false 0}], refused false, 1 events"},
		} {
			must(s.Set(ctx, []newer{{false, 1}, {false, 2}, {true, 3}}))
			_, err := setting.New(p, "ports", []older{}).Update(ctx, func(ports *[]older) error { *ports = c.ports; return nil }, c.opts)
			must(s.Update(ctx, func(*[]newer) error { return nil })) // so Load has the result
			if got := fmt.Sprintf("%v, refused %v, %d events", s.Load(), errors.Is(err, setting.ErrRefused), events); got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
		}
	})
}
