package zookeeper

import (
	"context"
	"errors"
	"fmt"
	"path"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"

	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/zookeeper/internal/tree"
)

// Reasons to load the tree again.
var (
	errCompacted = errors.New("the store has compacted a part of the log's history that this node has not read")
	errDeleted   = errors.New("keys of the log were deleted")
	errOtherData = errors.New("the store has other data than before")
)

// askProgressEvery is how often reach asks the watch how far it has come.
const askProgressEvery = 50 * time.Millisecond

// watching returns the context of the server's watch. The watch requires a leader, so it leaves a member that is
// cut off. It has a stream of its own, since a request for progress concerns a whole stream.
func (s *server) watching(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(clientv3.WithRequireLeader(ctx), "quorate-zookeeper", s.name)
}

// follow applies each change of the keys, in the store's order. A watch that ends is resumed where it was, so
// clients keep their connections.
func (s *server) follow() {
	for try := 0; ; try++ {
		var next int64
		s.locked(func() { next = s.revision + 1 })
		ctx, cancel := context.WithCancel(s.watching(s.life))
		for answer := range s.client.Watch(ctx, rootKey, clientv3.WithPrefix(), clientv3.WithRev(next), clientv3.WithCreatedNotify()) {
			if answer.CompactRevision != 0 {
				s.fail(errCompacted)
			}
			if errors.Is(answer.Err(), rpctypes.ErrNoLeader) {
				s.locked(s.lostMajority)
			}
			if answer.Err() != nil {
				break
			}
			if !answer.Created {
				try = 0
			}
			s.locked(func() { s.sawAnswer(answer) })
		}
		cancel()
		if !wait.Backoff(s.life, try) {
			return
		}
	}
}

func (s *server) sawAnswer(answer clientv3.WatchResponse) {
	s.cutOff = false // the watch requires a leader
	for _, e := range answer.Events {
		if s.life.Err() != nil {
			return
		}
		if err := s.saw(e.Kv, e.Type == mvccpb.DELETE); err != nil {
			s.fail(err)
			return
		}
		s.revision = e.Kv.ModRevision
	}
	if answer.IsProgressNotify() {
		s.revision = max(s.revision, answer.Header.Revision)
	}
	s.moved.Broadcast()
}

func (s *server) saw(kv *mvccpb.KeyValue, deleted bool) error {
	key := string(kv.Key)
	isEntry := strings.HasPrefix(key, logKeys)
	switch {
	case strings.HasPrefix(key, leaseKeys):
		s.sawLease(numberAfter(leaseKeys, key), deleted)
	case strings.HasPrefix(key, portKeys):
		s.sawFormat(kv, deleted)
	case deleted:
		if key == cutKey || key == baseKey || (isEntry && numberAfter(logKeys, key) >= s.log.base.gen) {
			return errDeleted // no checkpoint deletes these keys, so something like peer app rm did
		}
	case isEntry:
		return s.sawEntry(kv)
	case strings.HasPrefix(key, serverKeys):
		s.sawReport(kv)
	case key == cutKey:
		s.sawCut(kv)
	case key == baseKey:
		return s.sawBase(kv)
	case strings.HasPrefix(key, treeKeys):
		s.log.progress = time.Now()
	}
	return nil
}

// sawEntry applies one entry, tells the watches, and answers the clients whose writes it has.
func (s *server) sawEntry(kv *mvccpb.KeyValue) error {
	key := string(kv.Key)
	value, whole, err := s.join(key, kv.Value)
	var entry tree.Entry
	if whole {
		entry, err = tree.DecodeEntry(value)
	}
	if err == nil && !s.log.has(numberAfter(logKeys, key), kv.ModRevision) {
		err = fmt.Errorf("%w: its revision does not fit, so it was not written by a node, or copied from another store", tree.ErrDamaged)
	}
	if err != nil {
		return &brokenError{fmt.Sprintf("the entry %q", key), err}
	}
	now, bytes := time.Now(), int64(len(kv.Value)+keyBytes)
	s.log.grow(bytes)
	s.pace.spend(now, bytes, s.budget())
	if !whole {
		return nil
	}
	if entry.Limit != s.treeLimit() {
		s.troubles.otherQuota, s.troubles.otherLimit = now, entry.Limit
	}
	mine := s.normal.finishBatch(key)
	writer, _, _ := strings.Cut(path.Base(key), "-")
	s.pace.wrote(now, writer, int64(len(value)+keyBytes), mine != nil)
	if mine == nil {
		mine = s.urgent.finishBatch(key)
	}
	s.tree.Apply(kv.ModRevision, entry, func(position int, result tree.Result) {
		if result.Full {
			s.troubles.full = now
		}
		if item := entry.Items[position]; item.Op == tree.OpOpen {
			s.bindLease(s.tree.Session(item.Session))
		}
		for _, event := range result.Events { // first, so that no client sees new data before its event
			s.watches.fire(event, s.tree.Zxid())
		}
		if mine != nil && mine[position].conn != nil {
			mine[position].conn.applied(mine[position], result)
		}
		if c := s.conns[result.Ousted]; c != nil {
			c.hangUp()
		}
	})
	return nil
}

// reach waits until the tree reflects the store at that revision. Most revisions belong to other keys, and only a
// progress notification of the watch shows that none of ours changed. reach requests one after askAfter.
func (s *server) reach(ctx context.Context, revision int64, askAfter time.Duration) error {
	ask := time.NewTimer(askAfter)
	defer ask.Stop()
	for {
		var moved <-chan struct{}
		s.locked(func() {
			if s.revision < revision {
				moved = s.moved.Changed()
			}
		})
		if moved == nil {
			return nil
		}
		select {
		case <-moved:
		case <-ask.C:
			_ = s.client.RequestProgress(s.watching(ctx)) // a request that fails is repeated, like one without an answer
			ask.Reset(askProgressEvery)
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// askMajority makes a linearizable read, and returns the store's revision and raft's term.
func (s *server) askMajority(ctx context.Context) (revision int64, term uint64, err error) {
	var known int64
	s.locked(func() { known = s.revision })
	answer, err := s.client.Get(ctx, cutKey, clientv3.WithCountOnly())
	if err != nil {
		return 0, 0, err
	}
	if answer.Header.Revision < known { // the watch would wait for its revision without any error
		s.fail(errOtherData)
		return 0, 0, errOtherData
	}
	return answer.Header.Revision, answer.Header.RaftTerm, nil
}
