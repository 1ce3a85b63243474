package embed

import (
	"context"
	"strings"
	"testing"

	"github.com/quorate/quorate/embed/internal/inprocess"
)

// A request that makes etcd panic affects neither the process nor the member's other calls.
func TestCallSurvivesPanic(t *testing.T) {
	m, err := StartVirtual(t.Context(), Config{Name: "a", Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Stop(context.Background())
	<-m.Ready()
	_, err = inprocess.Call(t.Context(), m.caller(), func(context.Context) (int, error) { panic("at this request") })
	if err == nil || !strings.Contains(err.Error(), "at this request") {
		t.Errorf("got %v, want the panic as an error", err)
	}
	if _, err := m.client.Put(t.Context(), "k", "v"); err != nil {
		t.Error(err)
	}
}
