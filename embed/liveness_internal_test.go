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
	if err := m.Answers(t.Context()); err != nil {
		t.Errorf("a member that is well: %v", err)
	}
	began := m.gates.Defrag.Count()
	if _, err := m.client.Defragment(t.Context(), ""); err != nil {
		t.Fatal(err)
	}
	if !m.gates.Defrag.MayHaveDelayed(began) {
		t.Error("a rewriting excuses nothing")
	}

	held := make(chan struct{})
	m.prober.startOrJoin(func() error { <-held; return nil }) // a read that the disk holds
	defer close(held)
	look := func() error {
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		return m.Answers(ctx)
	}
	if look() == nil {
		t.Error("a member that does not answer is well")
	}
	end, err := m.gates.Defrag.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer end()
	if err := look(); err != nil {
		t.Errorf("while it rewrites: %v", err)
	}
}
