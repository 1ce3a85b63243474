package zookeeper

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/zookeeper/internal/tree"
)

// A checkpoint has three steps. A server cuts the log, which starts a new generation. It stores the tree as of that
// cut, in parts. Then it puts the base, and deletes everything older. Each step is conditional on the cut being the
// newest, so a server that dies or stalls is superseded by the next cut.

const (
	minCheckpointLogBytes = 1 << 20 // between two checkpoints
	partBytes             = 512 << 10
	cutTimeout            = 10 * time.Second // how long a checkpoint may make no progress
)

var (
	errImported = errors.New("a tree was imported")
	errDiverged = errors.New("this node has computed another tree than the one in the checkpoint")
)

// logState is what a server knows about the log's cuts.
type logState struct {
	base         base
	baseRevision int64

	gen           int64  // the last cut
	cutBy         string // who made it
	checksumAtCut uint32

	beforeCut, sinceCut int64 // bytes of the entries that no checkpoint has yet

	unfinished   int       // cuts since the base
	lastProgress time.Time // when the last of these cuts was made, or got a part

	fragmentAt time.Time // when an incomplete entry last got a fragment
}

func (l *logState) unsaved() int64 { return l.beforeCut + l.sinceCut }

func (l *logState) grow(bytes int64) { l.sinceCut += bytes }

// isValidGen reports whether an entry of that generation can exist at that revision. A load does not see cuts that were
// overtaken, so the generation may be newer than the last one that is known.
func (l *logState) isValidGen(gen, revision int64) bool { return l.gen <= gen && gen < revision }

// cutDue reports whether the log should be cut. A checkpoint costs as much as the tree, so it waits until the log is as
// large. A new cut throws away an unfinished checkpoint, whose parts may only be waiting at a busy store. So each
// unfinished checkpoint doubles the timeout. A cut also throws away pending fragments, which may themselves be what
// made the log long.
func (l *logState) cutDue(now time.Time, quota int64) bool {
	if now.Sub(l.fragmentAt) < cutTimeout {
		return false
	}
	if l.unfinished > 0 && now.Sub(l.lastProgress) < cutTimeout<<min(l.unfinished-1, 5) {
		return false
	}
	return l.unsaved() > min(max(min(minCheckpointLogBytes, quota/16), l.base.bytes), quota/treeShare)
}

// cutTxn returns the transaction that cuts the log, if nothing has changed since l. It also deletes the parts of
// unfinished checkpoints.
func (l logState) cutTxn(by string) (guards []clientv3.Cmp, ops []clientv3.Op) {
	return []clientv3.Cmp{modifiedAt(cutKey, l.gen), modifiedAt(baseKey, l.baseRevision)},
		[]clientv3.Op{
			clientv3.OpPut(cutKey, by),
			clientv3.OpDelete(treeKeys+hex(l.base.gen+1), clientv3.WithRange(clientv3.GetPrefixRangeEnd(treeKeys))),
		}
}

// cutLoop runs on each server. One of them wins, and learns that from the watch.
func (s *server) cutLoop() {
	for try := 0; wait.Sleep(s.ctx, housekeepInterval); {
		var log logState
		s.withLock(func() { log = s.log })
		if !log.cutDue(time.Now(), s.Quota) {
			try = 0
			continue
		}
		guards, ops := log.cutTxn(s.name)
		if _, err := s.commit(space.Reserve(s.ctx), try, guards, ops...); err != nil {
			wait.Backoff(s.ctx, try)
			try++
		}
	}
}

func (s *server) onCut(kv *mvccpb.KeyValue) {
	l := &s.log
	l.gen = kv.ModRevision
	l.cutBy = string(kv.Value)
	l.checksumAtCut = s.tree.Checksum()
	l.beforeCut = l.unsaved()
	l.sinceCut = 0
	l.fragmentAt = time.Time{}
	clear(s.fragments) // their writers start over
	if l.gen != l.base.gen {
		l.unfinished, l.lastProgress = l.unfinished+1, time.Now()
	}
	if l.cutBy == s.name {
		gen := l.gen
		checksum := l.checksumAtCut
		encoded := s.tree.Encode()
		s.spawn(func() { s.writeCheckpoint(gen, checksum, encoded) })
	}
}

// onBase records a finished checkpoint, and compares its checksum with ours.
func (s *server) onBase(kv *mvccpb.KeyValue) error {
	l := &s.log
	b, err := decodeBase(kv.Value, kv.ModRevision)
	switch {
	case err != nil:
		return &unusableDataError{"the checkpoint", err}
	case b.gen == l.gen && b.checksum == l.checksumAtCut:
		l.base = b
		l.baseRevision = kv.ModRevision
		l.beforeCut = 0
		l.unfinished = 0
		return nil
	case l.cutBy == importer:
		return errImported
	}
	s.Log.Error("two nodes have computed different trees from the ZooKeeper log; this node takes that of the other: please report this bug")
	return errDiverged
}

// writeCheckpoint stores the tree of the cut gen, and reports whether its final step has succeeded. That step must also
// pass the guards in last. All steps are idempotent.
func (s *server) writeCheckpoint(gen int64, checksum uint32, encoded []byte, last ...clientv3.Cmp) bool {
	var packed bytes.Buffer
	zip, _ := gzip.NewWriterLevel(&packed, gzip.BestSpeed) // the level is valid, and a Buffer never fails
	zip.Write(encoded)
	zip.Close()

	step := func(guards []clientv3.Cmp, ops ...clientv3.Op) bool {
		guards = append(guards, modifiedAt(cutKey, gen))
		for try := 2; ; try++ { // parts are large, so even the first attempt gets some seconds
			resp, err := s.commit(space.Reserve(s.ctx), try, guards, ops...)
			if err == nil || !wait.Backoff(s.ctx, try) {
				return err == nil && resp.Succeeded
			}
		}
	}
	for n, part := range slices.Collect(slices.Chunk(packed.Bytes(), partBytes)) {
		if !step(nil, clientv3.OpPut(treeKeys+hex(gen)+"/"+hex(int64(n)), string(part))) {
			return false
		}
	}
	return step(last,
		clientv3.OpPut(baseKey, base{gen, checksum, int64(packed.Len())}.encode()), // first, so that watchers know why keys are deleted
		clientv3.OpDelete(treeKeys, clientv3.WithRange(treeKeys+hex(gen))),
		clientv3.OpDelete(logKeys, clientv3.WithRange(logKeys+hex(gen))))
}

// readCheckpoint returns the tree whose parts have that prefix at that revision.
func (s *server) readCheckpoint(prefix string, revision int64) (t *tree.Tree, err error) {
	parts := &partReader{server: s, prefix: prefix, revision: revision}
	zip, err := gzip.NewReader(parts)
	if err != nil {
		err = fmt.Errorf("%w: %w", tree.ErrCorrupt, err)
	} else {
		t, err = tree.Decode(zip)
	}
	switch {
	case parts.err != nil: // an error of the store says nothing about the data
		return nil, fmt.Errorf("read the checkpoint: %w", parts.err)
	case err != nil:
		return nil, &unusableDataError{"the checkpoint", err}
	}
	return t, nil
}

// A partReader gets the parts of a checkpoint one by one. All at once would take several times the memory of the tree.
type partReader struct {
	server   *server
	prefix   string
	revision int64

	next int64
	rest []byte
	err  error // of the store
}

func (p *partReader) Read(b []byte) (int, error) {
	for len(p.rest) == 0 {
		ctx, cancel := context.WithTimeout(p.server.ctx, loadTimeout)
		resp, err := p.server.client.Get(ctx, p.prefix+hex(p.next), clientv3.WithRev(p.revision))
		cancel()
		if err != nil {
			p.err = err
			return 0, err
		}
		if len(resp.Kvs) == 0 {
			return 0, io.EOF
		}
		p.next, p.rest = p.next+1, resp.Kvs[0].Value
	}
	n := copy(b, p.rest)
	p.rest = p.rest[n:]
	return n, nil
}
