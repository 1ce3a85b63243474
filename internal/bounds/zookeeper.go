package bounds

import (
	"context"
	"time"
)

// This file carries an application's limits from a node to its server for ZooKeeper's clients. They
// travel in the context, because the options of that server are a struct without a name. A further field
// would make it another type, and break each program that declares it too.

// ZooKeeper has the fields ZooKeeperMaxRequest and ZooKeeperMaxSession of node.App, which documents them.
type ZooKeeper struct {
	MaxRequest int64
	MaxSession time.Duration
}

type zooKeeperKey struct{}

// WithZooKeeper returns a context that carries l.
func WithZooKeeper(ctx context.Context, l ZooKeeper) context.Context {
	return context.WithValue(ctx, zooKeeperKey{}, l)
}

// ZooKeeperOf returns the limits that ctx carries. They are zero if it carries none.
func ZooKeeperOf(ctx context.Context) ZooKeeper {
	l, _ := ctx.Value(zooKeeperKey{}).(ZooKeeper)
	return l
}
