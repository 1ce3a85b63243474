package nodetest

import (
	"context"
	"log/slog"
	"slices"
	"strings"
)

// quietHandler drops the warnings of etcd and memberlist. In a cluster whose nodes are
// killed and cut off on purpose, they log hundreds of lines for each missing
// node. Errors and the node's own messages pass.
type quietHandler struct {
	slog.Handler
	fromDependency bool
}

func (q quietHandler) Enabled(ctx context.Context, l slog.Level) bool {
	return (!q.fromDependency || l >= slog.LevelError) && q.Handler.Enabled(ctx, l)
}

func (q quietHandler) Handle(ctx context.Context, r slog.Record) error {
	drop := false
	r.Attrs(func(a slog.Attr) bool {
		drop = isDependencyLogger(a)
		return !drop
	})
	if drop && r.Level < slog.LevelError {
		return nil
	}
	return q.Handler.Handle(ctx, r)
}

func (q quietHandler) WithAttrs(as []slog.Attr) slog.Handler {
	return quietHandler{q.Handler.WithAttrs(as), q.fromDependency || slices.ContainsFunc(as, isDependencyLogger)}
}

func (q quietHandler) WithGroup(name string) slog.Handler {
	return quietHandler{q.Handler.WithGroup(name), q.fromDependency}
}

func isDependencyLogger(a slog.Attr) bool {
	return a.Key == "logger" && (strings.HasPrefix(a.Value.String(), "etcd") || a.Value.String() == "memberlist")
}
