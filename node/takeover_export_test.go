package node

import (
	"context"

	"github.com/quorate/quorate/bootstrap/rules"
)

// TakeOverAtOnce is TakeOver without the ten seconds of silence.
func (n *Node) TakeOverAtOnce(ctx context.Context, lost ...string) (TakeOverReport, error) {
	return n.takeOver(ctx, rules.Word{Lost: lost})
}
