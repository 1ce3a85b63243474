package rig

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
)

// stockClient is a client of etcd on the node's etcd.sock that does something until dismiss is called.
// Its window stays small, so a stream that it does not read holds up the sender.
func (n *Node) stockClient(work func(context.Context, *grpc.ClientConn)) (*grpc.ClientConn, error) {
	conn, err := grpc.NewClient("unix://"+filepath.Join(n.cfg.Dir, "etcd.sock"), grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithInitialWindowSize(64<<10), grpc.WithDefaultCallOptions(grpc.WaitForReady(true)),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: time.Millisecond, MaxDelay: time.Millisecond}, MinConnectTimeout: time.Second}))
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	var working sync.WaitGroup
	working.Go(func() { work(ctx, conn) })
	n.client = func() {
		cancel()
		working.Wait()
		conn.Close()
	}
	return conn, nil
}

// dismiss ends the stock client, if there is one.
func (n *Node) dismiss() error {
	if n.client != nil {
		n.client()
		n.client = nil
	}
	return nil
}

// answerTime is how long a node may take for a write beside a client that holds it up. A rewrite
// of its database ends a copy that stands still after ten seconds.
const answerTime = 30 * time.Second

// readSlowly is etcdctl snapshot save into a pipe that nobody reads, and then etcdctl defrag. Writes
// through the node must go on, and its own member must answer.
func (n *Node) readSlowly() error {
	begun := make(chan error, 1)
	conn, err := n.stockClient(func(ctx context.Context, conn *grpc.ClientConn) {
		late := time.AfterFunc(answerTime, func() { conn.Close() })
		err := beginCopy(ctx, conn)
		late.Stop()
		if begun <- err; err == nil {
			pb.NewMaintenanceClient(conn).Defragment(ctx, &pb.DefragmentRequest{}) // it may wait, or be refused
		}
	})
	if err == nil {
		err = <-begun
	}
	if err != nil {
		return err
	}
	time.Sleep(500 * time.Millisecond) // until the rewrite waits
	ctx, cancel := context.WithTimeout(context.Background(), answerTime)
	defer cancel()
	o := n.c.rec.Call(history.Op{Kind: judge.Answered, Name: n.cfg.Process(), Result: history.OK})
	for err = errNotYet; err != nil && ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
		_, err = pb.NewKVClient(conn).DeleteRange(ctx, &pb.DeleteRangeRequest{Key: ballast})
		if err == nil { // other members may have served the write, but only this one reports its status
			_, err = pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})
		}
	}
	if err != nil {
		o.Result, o.Error = history.No, err.Error()
	}
	n.c.rec.Return(o)
	return nil
}

// ballast is a key that makes the database larger than all buffers on the way to its reader.
var ballast = []byte("ballast")

// beginCopy reads the first part of a snapshot, and leaves the rest unread until ctx ends.
func beginCopy(ctx context.Context, conn *grpc.ClientConn) error {
	if _, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: ballast, Value: make([]byte, 1<<20)}); err != nil {
		return fmt.Errorf("fill the database: %w", err)
	}
	parts, err := pb.NewMaintenanceClient(conn).Snapshot(ctx, &pb.SnapshotRequest{})
	if err == nil {
		_, err = parts.Recv()
	}
	return err
}

// oddRequests are requests of a stock client that crash etcd, at once, at a later start, or while
// it starts. None of them changes anything in a sound cluster.
var oddRequests = []struct {
	method   string
	req, res any
}{
	{pb.Maintenance_Status_FullMethodName, &pb.StatusRequest{}, &pb.StatusResponse{}},
	{pb.Maintenance_Downgrade_FullMethodName, &pb.DowngradeRequest{Action: pb.DowngradeRequest_ENABLE, Version: "9.9"}, &pb.DowngradeResponse{}},
	{pb.Maintenance_Alarm_FullMethodName, &pb.AlarmRequest{Action: 7, Alarm: 7}, &pb.AlarmResponse{}},
	{pb.Cluster_MemberUpdate_FullMethodName, &pb.MemberUpdateRequest{PeerURLs: []string{"no URL"}}, &pb.MemberUpdateResponse{}},
	{pb.Auth_RoleGrantPermission_FullMethodName, &pb.AuthRoleGrantPermissionRequest{Name: "none", Perm: &authpb.Permission{PermType: 7, Key: []byte("k")}}, &pb.AuthRoleGrantPermissionResponse{}},
	{pb.Auth_RoleAdd_FullMethodName, &pb.AuthRoleAddRequest{Name: strings.Repeat("r", 40_000)}, &pb.AuthRoleAddResponse{}},
	{pb.Auth_UserAdd_FullMethodName, &pb.AuthUserAddRequest{Name: strings.Repeat("u", 40_000), Options: &authpb.UserAddOptions{NoPassword: true}}, &pb.AuthUserAddResponse{}},
}

// startAmidRequests restarts the node while a client sends it odd requests, from the moment at
// which its socket is there. They must not crash any process.
func (n *Node) startAmidRequests() error {
	if err := n.crash(); err != nil {
		return err
	}
	sent := make(chan struct{})
	all := sync.OnceFunc(func() { close(sent) })
	_, err := n.stockClient(func(ctx context.Context, conn *grpc.ClientConn) {
		for ctx.Err() == nil {
			answered := true
			for _, r := range oddRequests {
				try, cancel := context.WithTimeout(ctx, time.Second)
				conn.Invoke(try, r.method, r.req, r.res) // most are refused
				answered = answered && try.Err() == nil
				cancel()
			}
			if answered {
				all()
			}
			time.Sleep(10 * time.Millisecond)
		}
	})
	if err := errors.Join(err, n.start()); err != nil {
		return err
	}
	select {
	case <-sent:
	case <-n.done: // the next look at the cluster says why
	case <-time.After(mayGoOn):
		return errors.New("the requests were not answered")
	}
	return nil
}
