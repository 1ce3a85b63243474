package setting_test

import (
	"context"
	"encoding/json"
	"errors"
	"testing"

	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes/setting"
)

func TestSettingThatReadsBackOtherwiseIsRefused(t *testing.T) {
	runVirtual(t, func(t *testing.T, v *nodetest.VirtualNode, ctx context.Context) {
		_, err := setting.New[map[string]any](v, "chat", nil).Set(ctx, map[string]any{"id": int64(1234567890123456789)})
		if !errors.Is(err, setting.ErrRefused) {
			t.Errorf("got %v", err)
		}
	})
}

func TestRawFieldKeepsItsText(t *testing.T) {
	type rule struct{ When json.RawMessage }
	runVirtual(t, func(t *testing.T, v *nodetest.VirtualNode, ctx context.Context) {
		s := setting.New(v, "rule", rule{})
		must(s.Set(ctx, rule{json.RawMessage(`"load > 5"`)}))
		if got := string(s.Load().When); got != `"load > 5"` {
			t.Errorf("got %s", got)
		}
	})
}

// A maskedText is hidden from logs.
type maskedText string

func (*maskedText) MarshalText() ([]byte, error)   { return []byte("***"), nil }
func (m *maskedText) UnmarshalText(b []byte) error { *m = maskedText(b); return nil }

// A portRef has a marshaler that panics on its zero value.
type portRef struct{ Port *int }

func (p *portRef) MarshalJSON() ([]byte, error) { return json.Marshal(map[string]int{"Port": *p.Port}) }
func (p *portRef) UnmarshalJSON(b []byte) error {
	return json.Unmarshal(b, &struct{ Port **int }{&p.Port})
}

func TestEmptyDefaultIsNotMarshaled(t *testing.T) {
	runVirtual(t, func(t *testing.T, v *nodetest.VirtualNode, _ context.Context) {
		if got := setting.New(v, "port", portRef{}).Load(); got.Port != nil {
			t.Errorf("got %+v", got)
		}
	})
}

func TestDefaultWithRedactingMarshaler(t *testing.T) {
	type database struct {
		Host     string
		Port     int
		Password maskedText
	}
	runVirtual(t, func(t *testing.T, v *nodetest.VirtualNode, ctx context.Context) {
		must(setting.New(v, "db", json.RawMessage("{}")).Set(ctx, json.RawMessage(`{"Host":"db"}`)))
		if got := setting.New(v, "db", database{"localhost", 5432, "postgres"}).Load(); got != (database{"db", 5432, "postgres"}) {
			t.Errorf("got %+v", got)
		}
	})
}
