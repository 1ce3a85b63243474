//go:build linux && amd64

package site

import (
	"context"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

// A probe is a few keys and a setting that only the person writes. So it is known exactly what a restore must bring
// back: one key is changed after the snapshot, one deleted and one added.
type probe struct {
	b    *box
	name string
	err  error // after one, a write may take effect at any time, so nothing is judged
}

func (p *probe) use(f func(context.Context, *recipes.Client) error) {
	if p.err != nil {
		return
	}
	p.err = p.b.Run(func() error {
		ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
		defer cancel()
		c, err := node.Dial(ctx, p.b.cfg.Socket)
		if err != nil {
			return err
		}
		return f(ctx, c)
	})
}

func (p *probe) write(value, put, remove string) {
	p.use(func(ctx context.Context, c *recipes.Client) error {
		_, keys := c.Etcd().Txn(ctx).Then(clientv3.OpPut(p.name+"/changed", value), clientv3.OpPut(p.name+put, value), clientv3.OpDelete(p.name+remove)).Commit()
		_, err := setting.New(c, p.name, "").Set(ctx, value)
		return errors.Join(keys, err)
	})
}

func (p *probe) beforeSnapshot() { p.write("old", "/deleted", "/added") }
func (p *probe) afterSnapshot()  { p.write("new", "/added", "/deleted") }

func (p *probe) afterRestore() {
	p.use(func(ctx context.Context, c *recipes.Client) error {
		keys, err := c.Etcd().Get(ctx, p.name+"/", clientv3.WithPrefix())
		if err != nil {
			return err
		}
		versions, err := setting.New(c, p.name, "").History(ctx)
		if err != nil {
			return err
		}
		found := ""
		for _, kv := range keys.Kvs {
			found += fmt.Sprintf("%s=%s ", kv.Key[len(p.name):], kv.Value)
		}
		if len(versions) > 0 {
			found += "setting=" + versions[0].Value
		}
		p.b.s.rec.Note(history.Op{Kind: judge.Restored, Name: p.name, Items: []string{"/changed=old /deleted=old setting=old", found}})
		return nil
	})
}
