package embed

import (
	"context"
	"testing"
	"time"
)

// A defragmenting member serves no reads, but is healthy. Otherwise a watchdog would kill it midway, every time.
func TestAnswersDuringDefrag(t *testing.T) {
	m, err := StartVirtual(t.Context(), Config{Name: "a", Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Stop(context.Background())
	<-m.Ready()
	if err := m.CheckResponsive(t.Context()); err != nil {
		t.Errorf("a healthy member: %v", err)
	}
	began := m.gates.Defrag.Count()
	if _, err := m.client.Defragment(t.Context(), ""); err != nil {
		t.Fatal(err)
	}
	if !m.gates.Defrag.MayHaveDelayed(began) {
		t.Error("a defragmentation does not excuse a slow probe")
	}

	held := make(chan struct{})
	m.prober.startOrJoin(func() error { <-held; return nil }) // a read blocked on the disk
	defer close(held)
	probe := func() error {
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		return m.CheckResponsive(ctx)
	}
	if probe() == nil {
		t.Error("an unresponsive member is reported healthy")
	}
	end, err := m.gates.Defrag.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer end()
	if err := probe(); err != nil {
		t.Errorf("during defragmentation: %v", err)
	}
}
