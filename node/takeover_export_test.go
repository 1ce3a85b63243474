package node

import (
	"context"

	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/node/internal/takeover"
)

// TakeOverAtOnce is TakeOver without requiring that the lost nodes be unreachable for ten seconds.
func (n *Node) TakeOverAtOnce(ctx context.Context, lost ...string) (TakeOverReport, error) {
	report, err := takeover.Run(ctx, n.core.Env, n.core, rules.TakeOverRequest{Lost: lost})
	return TakeOverReport(report), err
}
