//go:build linux && amd64

package site

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/quorate/quorate/cluster-test/app"
	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/node"
)

// dial runs another program on the machine, which uses the node at socket for up to limit.
func (b *box) dial(socket string, limit time.Duration, use func(context.Context, *clientv3.Client) error) error {
	return b.Run(func() error {
		ctx, cancel := context.WithTimeout(context.Background(), limit)
		defer cancel()
		c, err := node.Dial(ctx, socket)
		if err != nil {
			return err
		}
		return use(ctx, c.Etcd())
	})
}

// compactions compacts the whole history repeatedly, so every interrupted watch must reload its keys.
func compactions(in *incident) {
	in.begin(judge.Client, nobody, "")
	in.victim.dial(in.victim.cfg.Socket, in.For, func(ctx context.Context, c *clientv3.Client) error {
		for ; ctx.Err() == nil; time.Sleep(300 * time.Millisecond) {
			if now, err := c.Get(ctx, "now", clientv3.WithSerializable()); err == nil {
				c.Compact(ctx, now.Header.Revision)
			}
		}
		return nil
	})
}

func fullDatabase(in *incident) {
	if in.has(smallDatabase) {
		in.begin(judge.DatabaseFull, everybody, "")
		for _, b := range in.boxes() {
			if !b.votes() {
				in.rec.Note(history.Op{Kind: judge.LearnerOutgrown, Name: b.Name})
			}
		}
		in.fill(in.victim, in.victim.cfg.Socket, 32<<20, 0, func() {})
	}
}

func fullQuota(in *incident) {
	if in.has(apps) {
		in.begin(judge.QuotaFull, everybody, "")
		in.fill(in.victim, filepath.Join(in.victim.Dir, "run", "apps", app.Guest, "peer.sock"), 2*app.GuestQuota, 0, func() {})
	}
}

// fill runs a program that starts after delay, and stores up to maxBytes. It retries refused writes, since a compaction
// frees space. At the end of the incident it calls onEnd, and deletes its keys.
func (in *incident) fill(b *box, socket string, maxBytes int64, delay time.Duration, onEnd func()) {
	prefix := fmt.Sprint(fillPrefix, in.N, "/")
	end := in.Now() + delay + in.For
	time.Sleep(delay)
	b.dial(socket, in.For, func(ctx context.Context, c *clientv3.Client) error {
		sizes := []int64{min(maxBytes/16, 1<<20), 8 << 10, 1}
		for i, at := 0, 0; ctx.Err() == nil && maxBytes > 0; i++ {
			_, err := c.Put(ctx, fmt.Sprint(prefix, i), strings.Repeat("x", int(sizes[at])))
			if errors.Is(err, rpctypes.ErrNoSpace) {
				at = (at + 1) % len(sizes)
			} else {
				maxBytes -= sizes[at]
			}
			time.Sleep(10 * time.Millisecond)
			if err != nil || at == len(sizes)-1 {
				time.Sleep(300 * time.Millisecond)
			}
		}
		return nil
	})
	time.Sleep(end - in.Now())
	onEnd()
	deleted := make(chan struct{})
	go func() {
		defer close(deleted)
		for !slices.ContainsFunc(in.boxes(), func(o *box) bool {
			return o.deleteFillKeys(strings.Replace(socket, b.Dir, o.Dir, 1), prefix) == nil
		}) {
			time.Sleep(time.Second)
		}
	}()
	select {
	case <-deleted:
	case <-time.After(judge.MaxRecoveryTime): // a corrupt site may need an operator first, who acts only when all faults are over
	}
}

const fillPrefix = "filling/"

func (b *box) deleteFillKeys(socket, prefix string) error {
	return b.dial(socket, 5*time.Second, func(ctx context.Context, c *clientv3.Client) error {
		_, err := c.Delete(ctx, prefix, clientv3.WithPrefix())
		return err
	})
}

// runGRPCClient runs a plain gRPC client of etcd.sock on the machine. Its window stays small, so a stream that it does
// not read blocks the sender.
func (b *box) runGRPCClient(limit time.Duration, use func(context.Context, *grpc.ClientConn) error) error {
	return b.Run(func() error {
		conn, err := grpc.NewClient("unix://"+filepath.Join(b.Dir, "run", "etcd.sock"), grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithInitialWindowSize(64<<10), grpc.WithDefaultCallOptions(grpc.WaitForReady(true)),
			grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: time.Millisecond, Multiplier: 1.2, MaxDelay: time.Second}, MinConnectTimeout: time.Second}))
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(context.Background(), limit)
		defer cancel()
		return use(ctx, conn)
	})
}

// slowReader is etcdctl snapshot save into a pipe that nobody reads, and then etcdctl defrag. Writes through
// the node must continue, and its own member must respond.
func slowReader(in *incident) {
	const responseTimeout = 30 * time.Second // a defragmentation cancels a stalled snapshot after ten seconds
	if in.victim.role() == "served" {
		return
	}
	in.begin(judge.Client, ifLeader, "")
	in.victim.runGRPCClient(2*responseTimeout, func(ctx context.Context, conn *grpc.ClientConn) error {
		kv := pb.NewKVClient(conn)
		member := pb.NewMaintenanceClient(conn)
		ballast := []byte("ballast")
		if _, err := kv.Put(ctx, &pb.PutRequest{Key: ballast, Value: make([]byte, 1<<20)}); err != nil { // more than all buffers on the way
			return err
		}
		parts, err := member.Snapshot(ctx, &pb.SnapshotRequest{})
		if err == nil {
			_, err = parts.Recv()
		}
		if err != nil {
			return err
		}
		go member.Defragment(ctx, &pb.DefragmentRequest{}) // it may wait, or be refused
		time.Sleep(500 * time.Millisecond)
		answer, cancel := context.WithTimeout(ctx, responseTimeout)
		defer cancel()
		for err = errors.New("not yet"); err != nil && answer.Err() == nil; time.Sleep(100 * time.Millisecond) {
			if _, err = kv.DeleteRange(answer, &pb.DeleteRangeRequest{Key: ballast}); err == nil {
				_, err = member.Status(answer, &pb.StatusRequest{}) // other members may have served the write
			}
		}
		if err != nil && len(in.unsettled) == 1 {
			in.rec.Note(history.Op{Kind: judge.WriteDuringStall, Name: in.victim.Name, Result: history.No, Error: err.Error()})
		}
		return nil
	})
}

// crashingRequests crash an unprotected etcd: at once, at a later start, or while it starts. None of them changes
// anything in a healthy cluster.
var crashingRequests = []struct {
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

// oddRequests restarts the program while a client sends crashingRequests, from the moment at which the socket exists.
func oddRequests(in *incident) {
	in.begin(judge.Down, itsVictim, "")
	in.victim.proc.Kill()
	in.victim.start()
	in.victim.runGRPCClient(in.For, func(ctx context.Context, conn *grpc.ClientConn) error {
		for pause := time.Millisecond; ctx.Err() == nil; pause *= 2 {
			for _, r := range crashingRequests {
				try, cancel := context.WithTimeout(ctx, time.Second)
				conn.Invoke(try, r.method, r.req, r.res) // most are refused
				cancel()
			}
			time.Sleep(min(pause, 2*time.Second))
		}
		return nil
	})
}
