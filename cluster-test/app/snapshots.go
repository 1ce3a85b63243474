package app

import (
	"context"
	"errors"
	"io/fs"
	"math/rand/v2"
	"syscall"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/node"
)

const (
	snapshotEvery = 10 * time.Second // that the node takes by itself
	savedMost     = 2                // of those that stay until they are removed
)

// snapshots: each process takes one now and then, beside those that its node takes by
// itself, and reads all existing snapshots.
type snapshots struct{ *app }

func newSnapshots(a *app) use { return snapshots{a} }

func (s snapshots) work(ctx context.Context) {
	for r := rand.New(rand.NewPCG(s.Seed, uint64(s.Life))); ctx.Err() == nil; sleep(ctx, upTo(r, 5*s.rest(snapshotEvery/5))) {
		s.open()
		s.save(ctx)
	}
}

// afterFaults checks that a snapshot can be taken, and all can be read. A node without a member
// has no data, and must say so.
func (s snapshots) afterFaults(ctx context.Context) error {
	err, served := s.save(ctx), s.node.Status().Etcd.MemberID == ""
	for !served && errors.Is(err, node.ErrSnapshot) && ctx.Err() == nil { // its member still catches up, and says "later"
		sleep(ctx, time.Second)
		err = s.save(ctx)
	}
	if served && !errors.Is(err, node.ErrSnapshot) {
		return errors.Join(errors.New("a node without a member did not refuse a snapshot"), err)
	} else if !served && err != nil {
		return err
	}
	s.open()
	return nil
}

func (s snapshots) save(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	answer, err := s.node.Etcd().Put(ctx, "saved/"+s.Node, s.Process())
	if err != nil {
		return err
	}
	o := s.rec.Call(history.Op{Kind: judge.Save, Fence: answer.Header.Revision})
	info, err := s.node.SaveSnapshot(ctx)
	o.Item = info.Name
	o.N = info.Revision
	o.Result = history.OK
	if err != nil {
		o.Result, o.Error = history.No, err.Error()
	}
	s.rec.Return(o)
	return err
}

// open reads the snapshots that there are, and removes old ones.
func (s snapshots) open() {
	all, err := s.node.Snapshots()
	if err != nil {
		return // the disk is broken; in the end one is taken, and read
	}
	saved := 0
	for _, in := range all {
		o := s.rec.Call(history.Op{Kind: judge.Opened, Item: in.Name})
		got, err := node.CheckSnapshot(in.Path)
		switch o.N, o.Result = got.Revision, history.OK; {
		case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.EIO), errors.Is(err, syscall.EMFILE):
			o.Result, o.Error = history.Unknown, err.Error() // removed since, or not to be read now
		case err != nil:
			o.Result, o.Error = history.No, err.Error()
		}
		s.rec.Return(o)
		if in.Saved {
			saved++
			if saved > savedMost {
				s.node.RemoveSnapshot(context.Background(), in.Name)
			}
		}
	}
}
