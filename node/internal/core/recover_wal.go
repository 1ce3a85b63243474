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
func (c *Core) connectOrRecover(ctx context.Context) error {
	cfg := c.Config()
	if !env.MayRecoverWAL(*cfg, c.state) {
		return c.connect(ctx)
	}
	var corrupt error
	if len(cfg.Join) == 0 { // a healthy start reads its data only once
		corrupt = c.connect(ctx)
		if !errors.Is(corrupt, embed.ErrDamaged) {
			return corrupt
		}
	} else { // startCluster cannot be repeated after a failure
		_, err := embed.Examine(embed.Config{Name: c.state.ID, Dir: c.Dir.Member(), WALDir: c.Dir.WAL})
		if !errors.Is(err, embed.ErrDamaged) {
			return c.connect(ctx)
		}
		corrupt = c.withAdvice(err)
	}
	recovered, err := c.parts.RecoverWAL(ctx, c.state)
	if err != nil {
		return err
	}
	if !recovered {
		return corrupt
	}
	c.Runner.reset()
	if err := c.loadFiles(); err != nil {
		return err
	}
	return c.connect(ctx)
}

// LastHealing returns when and why the node last replaced its data automatically, or nil. It does not block.
func (c *Core) LastHealing(f diagnosis.Facts) *rules.Healing {
	if f.Driver != nil {
		return f.Driver.State.Healed
	}
	return c.healed.Load()
}
