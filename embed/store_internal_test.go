package embed

import (
	"testing"
	"testing/synctest"
	"time"
)

// The server does not close its store under a reader.
func TestReaderHoldsStore(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		m, err := StartVirtual(t.Context(), Config{Name: "v", Dir: dir})
		if err != nil {
			t.Fatal(err)
		}
		<-m.Ready()
		if !m.gates.Store.Acquire() {
			t.Fatal("the store is closed")
		}
		stopped := make(chan error, 1)
		go func() { stopped <- m.Stop(t.Context()) }()
		time.Sleep(time.Minute)
		select {
		case <-stopped:
			t.Error("the server stopped under a reader")
		default:
		}
		if m.gates.Store.Acquire() {
			t.Error("a new reader was admitted during Stop")
		}
		m.gates.Store.Release()
		if err := <-stopped; err != nil {
			t.Error(err)
		}
	})
}
