package backup

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/node/internal/env/envtest"
	"github.com/quorate/quorate/node/internal/keyrestore"
)

type memberNode struct {
	Node
	member *embed.Member
}

func (n memberNode) Member() *embed.Member                  { return n.member }
func (memberNode) LockData(context.Context) (func(), error) { return func() {}, nil }

// A restore that is refused after its dry run removes its own snapshot, but none that was saved at the same revision.
func TestRefusedRestoreLeavesNoSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		m, err := embed.StartVirtual(ctx, embed.Config{Name: "virtual", Dir: t.TempDir()})
		if err != nil {
			t.Fatal(err)
		}
		defer m.Stop(context.Background())
		<-m.Ready()
		e, _ := envtest.New(t, env.Config{DataDir: t.TempDir()})
		b := &Backup{Env: e, Node: memberNode{member: m}}
		for saved := range 2 {
			full := keyrestore.Store{Client: m.Client(), Propose: m.Propose, FreeBytes: 0}
			_, err := b.commitRestore(ctx, full, map[string]string{"k": "old"}, Options{}, Restored{})
			if left, _ := b.List(); envtest.Code(err) != "restore-space" || len(left) != saved {
				t.Errorf("the snapshots are %v, want %d; %v", left, saved, err)
			}
			if _, err := b.takeUnthrottled(ctx); err != nil {
				t.Fatal(err)
			}
		}
	})
}
