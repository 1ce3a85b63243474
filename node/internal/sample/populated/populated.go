// Package populated stores the data that a site has after a year of use, for tests of the operations that maintain,
// repair or replace a store. It holds no lock.
package populated

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/plainkeys"
	"github.com/quorate/quorate/node/internal/sample"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

// Name is that of the site's queue, setting, topic, files and application, and the prefix of its keys.
const Name = "populated"

const (
	longTTL     = 30 * 24 * time.Hour
	lastSetting = 5
)

// Store writes the data of package sample, and the rest of the site except for its application. c must belong to a
// node. dir is an empty directory for the source of the files; without one, no files are stored.
func Store(ctx context.Context, c *recipes.Client, dir string) error {
	holder, err := recipes.New(c.Etcd(), recipes.Options{Owner: "sample"})
	if err != nil {
		return err
	}
	if err := errors.Join(sample.Store(ctx, holder), holder.Close(ctx)); err != nil {
		return err
	}
	if _, err := (plainkeys.Write{Key: Name + "/leased/token", Value: "v", TTL: longTTL}).Apply(ctx, c.Etcd()); err != nil {
		return err
	}
	return errors.Join(StoreKeys(ctx, c.Etcd()), storeJobs(ctx, c), storeHistories(ctx, c), storeFiles(ctx, c, dir))
}

// StoreKeys writes plain keys, and keys on a long etcd lease. With a client of the application [Name], it populates that
// application.
func StoreKeys(ctx context.Context, etcd *clientv3.Client) error {
	lease, err := etcd.Grant(ctx, int64(longTTL/time.Second))
	if err != nil {
		return err
	}
	var puts []clientv3.Op
	for i := range 20 {
		puts = append(puts,
			clientv3.OpPut(fmt.Sprint(Name, "/plain/", i), fmt.Sprint("value ", i)),
			clientv3.OpPut(fmt.Sprint(Name, "/leased/", i), fmt.Sprint("value ", i), clientv3.WithLease(lease.ID)))
	}
	_, err = etcd.Txn(ctx).Then(puts...).Commit()
	return err
}

// storeJobs leaves a job that is done and one that is cancelled, both retained, and delayed and blocked jobs. Package
// sample has a dead one.
func storeJobs(ctx context.Context, c *recipes.Client) error {
	q := recipes.NewQueue[int](c, Name)
	if _, err := q.Enqueue(ctx, 1, recipes.ItemOptions{Retain: 24 * time.Hour}); err != nil {
		return err
	}
	taken, err := q.Receive(ctx, 1)
	if err != nil {
		return err
	}
	if err := errors.Join(taken[0].SetResult(42), taken[0].Settle(nil)); err != nil {
		return err
	}
	delayed, err := q.EnqueueAll(ctx, make([]int, 100), recipes.ItemOptions{Delay: longTTL, Retain: 24 * time.Hour})
	if err != nil {
		return err
	}
	_, err = q.Enqueue(ctx, 2, recipes.ItemOptions{After: []string{delayed[0].Ref}})
	return errors.Join(err, q.Cancel(ctx, delayed[1].Ref))
}

func storeHistories(ctx context.Context, c *recipes.Client) error {
	for i := 1; i <= lastSetting; i++ {
		_, setErr := setting.New(c, Name, 0).Set(ctx, i)
		_, err := recipes.NewTopic[int](c, Name).Publish(ctx, i)
		if err := errors.Join(setErr, err); err != nil {
			return err
		}
	}
	return nil
}

func storeFiles(ctx context.Context, c *recipes.Client, dir string) error {
	if dir == "" {
		return nil
	}
	if err := os.WriteFile(filepath.Join(dir, "site.conf"), []byte("since = last year\n"), 0o600); err != nil {
		return err
	}
	_, err := c.Files(Name).Put(ctx, dir)
	return err
}

// Use takes a lock, and reads the site through the caches of c. The first call warms those caches. A later one fails if
// they are out of date, or do not follow the store any more.
func Use(ctx context.Context, c *recipes.Client) error {
	var written int64
	err := c.Mutex(Name, recipes.LockOptions{TTL: 2 * time.Second}).Do(ctx, func(ctx context.Context, _ *recipes.Held) error {
		put, err := c.Etcd().Put(ctx, Name+"/used", "")
		if err == nil {
			written = put.Header.Revision
		}
		return err
	})
	if err != nil {
		return err
	}
	keys := c.Keys(Name + "/")
	for _, fresh := range keys.Watch(ctx) {
		if fresh.Revision >= written {
			break
		}
	}
	if _, revision := keys.Get(Name + "/used"); revision < written {
		return fmt.Errorf("the cache has revision %d of a key, and the store has %d", revision, written)
	}
	if got := setting.New(c, Name, 0).Load(); got != lastSetting {
		return fmt.Errorf("the setting is %d, not %d", got, lastSetting)
	}
	messages, err := recipes.NewTopic[int](c, Name).Last(ctx, 2*lastSetting)
	if err == nil && len(messages) != lastSetting {
		err = fmt.Errorf("the topic has %d messages, not %d", len(messages), lastSetting)
	}
	return err
}
