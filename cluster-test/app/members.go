package app

import (
	"context"
	"fmt"
	"hash/crc32"
	"slices"
	"strconv"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
)

// members looks at who belongs to the cluster, and in the end whether all have the
// same data.
type members struct {
	*app
	etcd    *clientv3.Client
	settled int
}

func newMembers(a *app) use { return &members{app: a, etcd: a.node.Etcd()} }

func (m *members) work(ctx context.Context) {
	for ctx.Err() == nil {
		m.look(ctx)
		sleep(ctx, min(m.rest(300*time.Millisecond), 5*time.Second))
	}
}

func (m *members) look(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	o := m.rec.Call(history.Op{Kind: judge.Voters})
	list, err := m.etcd.MemberList(ctx)
	if err != nil {
		o.Result, o.Error = history.No, err.Error()
		m.rec.Return(o)
		return err
	}
	o.Result, o.Item = history.OK, id(list.Header.ClusterId)
	for _, member := range list.Members {
		if !member.IsLearner {
			o.Items = append(o.Items, id(member.ID))
		}
	}
	slices.Sort(o.Items)
	m.rec.Return(o)
	return nil
}

func id(n uint64) string { return strconv.FormatUint(n, 16) }

// afterFaults compares the data by a checksum at one revision. The first process to get here fixes
// that revision by writing a key.
func (m *members) afterFaults(ctx context.Context) error {
	m.settled++ // also if this round fails, so that all nodes use the same mark in the next one
	if err := m.look(ctx); err != nil {
		return err
	}
	mark := fmt.Sprint("members/", m.settled)
	answer, err := m.etcd.Txn(ctx).If(clientv3.Compare(clientv3.CreateRevision(mark), "=", 0)).
		Then(clientv3.OpPut(mark, "")).Else(clientv3.OpGet(mark)).Commit()
	if err != nil {
		return err
	}
	at := answer.Header.Revision
	if !answer.Succeeded {
		at = answer.Responses[0].GetResponseRange().Kvs[0].CreateRevision
	}
	if _, err := m.etcd.Get(ctx, mark); err != nil { // the member that serves this node may be behind the leader
		return err
	}
	sum, err := m.etcd.HashKV(ctx, "", at)
	if err != nil {
		return err
	}
	m.rec.Note(history.Op{Kind: judge.Hash, Name: id(sum.Header.MemberId), Item: fmt.Sprint(sum.Hash), N: at, Fence: sum.CompactRevision, Result: history.OK})
	if !m.Light { // at full load the data is too large for one answer
		return nil
	}
	all, err := m.etcd.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(at))
	if err != nil {
		return err
	}
	contents := crc32.NewIEEE()
	for _, kv := range all.Kvs {
		contents.Write(kv.Key)
		contents.Write(kv.Value)
	}
	m.rec.Note(history.Op{Kind: judge.ContentHash, Item: fmt.Sprint(contents.Sum32()), N: at, Result: history.OK})
	return nil
}
