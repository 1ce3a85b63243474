package recipes_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/quorate/quorate/recipes"
)

// docs/from-etcd-concurrency.md quotes this file, so that its code compiles. TestDocsCode enforces that.
var _ = []any{lockBefore, lockAfter, electBefore, electAfter, guardBefore, guardAfter, shared}

func lockBefore(ctx context.Context, cli *clientv3.Client, work func(context.Context) error) error {
	session, err := concurrency.NewSession(cli, concurrency.WithTTL(10))
	if err != nil {
		return err
	}
	defer session.Close()
	m := concurrency.NewMutex(session, "/locks/backup")
	if err := m.Lock(ctx); err != nil {
		return err
	}
	defer m.Unlock(context.Background())
	return work(ctx)
}

func lockAfter(ctx context.Context, client *recipes.Client, work func(context.Context) error) error {
	return client.Mutex("backup").Do(ctx, func(ctx context.Context, h *recipes.Held) error {
		return work(ctx)
	})
}

func electBefore(ctx context.Context, session *concurrency.Session, serve func(context.Context)) error {
	for ctx.Err() == nil {
		e := concurrency.NewElection(session, "/elections/vip")
		if err := e.Campaign(ctx, "10.0.0.1"); err != nil {
			return err
		}
		lead, cancel := context.WithCancel(ctx)
		go func() { <-session.Done(); cancel() }()
		serve(lead)
		cancel()
		e.Resign(context.Background())
	}
	return ctx.Err()
}

func electAfter(ctx context.Context, client *recipes.Client, serve func(context.Context)) error {
	return client.Election("vip").Run(ctx, "10.0.0.1", func(ctx context.Context, l *recipes.Leadership) error {
		serve(ctx)
		return nil
	})
}

func guardBefore(ctx context.Context, cli *clientv3.Client, m *concurrency.Mutex) {
	r, err := cli.Txn(ctx).If(m.IsOwner()).Then(clientv3.OpPut("balance", "150")).Commit()
	if err != nil || !r.Succeeded {
		log.Print("not written")
	}
}

func guardAfter(ctx context.Context, cli *clientv3.Client, h *recipes.Held) {
	r, err := cli.Txn(ctx).If(h.Guard()).Then(clientv3.OpPut("balance", "150")).Commit()
	if err != nil || !r.Succeeded {
		log.Print("not written")
	}
	fmt.Println("and for what is not in etcd:", h.Fence())
}

func shared(cli *clientv3.Client, session *concurrency.Session) (*recipes.Client, *concurrency.Mutex, error) {
	client, err := recipes.New(cli)                               // cli is the *clientv3.Client you have
	m := concurrency.NewMutex(session, "/quorate/v1/lock/backup") // shares a wait queue with client.Mutex("backup")
	return client, m, err
}

func leaderValue(kv *mvccpb.KeyValue) string {
	var claim struct {
		V     int
		Value string
	}
	if json.Unmarshal(kv.Value, &claim) == nil && claim.V > 0 {
		return claim.Value
	}
	return string(kv.Value)
}
