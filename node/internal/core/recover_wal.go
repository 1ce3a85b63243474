package core

import (
	"context"
	"errors"

	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/node/internal/diagnosis"
	"github.com/quorate/quorate/node/internal/env"
)

// connectOrRecover is connect for Start. A single machine with a corrupt WAL tail first recovers its data.
func (n *Core) connectOrRecover(ctx context.Context) error {
	cfg := n.Config()
	if !env.MayRecoverWAL(*cfg, n.state) {
		return n.connect(ctx)
	}
	var corrupt error
	if len(cfg.Join) == 0 { // a healthy start reads its data only once
		corrupt = n.connect(ctx)
		if !errors.Is(corrupt, embed.ErrDamaged) {
			return corrupt
		}
	} else { // startCluster cannot be repeated after a failure
		_, err := embed.Examine(embed.Config{Name: n.state.ID, Dir: n.Dir.Member(), WALDir: n.Dir.WAL})
		if !errors.Is(err, embed.ErrDamaged) {
			return n.connect(ctx)
		}
		corrupt = n.withAdvice(err)
	}
	recovered, err := n.parts.RecoverWAL(ctx, n.state)
	if err != nil {
		return err
	}
	if !recovered {
		return corrupt
	}
	n.Runner.reset()
	if err := n.loadFiles(); err != nil {
		return err
	}
	return n.connect(ctx)
}

// LastHealing returns when and why the node last replaced its data automatically, or nil. It does not block.
func (n *Core) LastHealing(f diagnosis.Facts) *rules.Healing {
	if f.Driver != nil {
		return f.Driver.State.Healed
	}
	return n.healed.Load()
}
