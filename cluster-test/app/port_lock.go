package app

import (
	"context"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// WithPorts is the application whose ports the workloads port-lock and zookeeper-lock use.
var WithPorts = node.App{Name: "ports", Port: 2379, ZooKeeper: 2181, Quota: 8 << 20}

// newPortLocks has the load of locks on etcd's own client, which is connected to an application's port.
func newPortLocks(a *app) use {
	etcd, err := dialEtcd(fmt.Sprint("127.0.0.1:", WithPorts.Port))
	if err != nil {
		return unusable{err}
	}
	client, err := recipes.New(etcd, recipes.Options{TTL: TTL}) // it ends with the process
	if err != nil {
		return unusable{err}
	}
	return locks{a, "port-lock/", client.Mutex}
}

// dialEtcd returns etcd's own client, which reconnects soon.
func dialEtcd(endpoint string) (*clientv3.Client, error) {
	soon := grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 1.6, MaxDelay: time.Second}, MinConnectTimeout: time.Second}
	return clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, DialOptions: []grpc.DialOption{grpc.WithConnectParams(soon)}, Logger: zap.NewNop()})
}

// unusable is a workload that could not be set up. It fails the run.
type unusable struct{ err error }

func (unusable) work(context.Context)                {}
func (u unusable) afterFaults(context.Context) error { return u.err }
