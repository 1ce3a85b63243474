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

// dial runs another program on the machine, which uses the node at that socket for so long at most.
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

// compactions drops the whole history again and again. So every watch that was interrupted for a moment
// must start anew.
func compactions(in *incident) {
	in.begin(judge.Client, nobody, "")
	in.b.dial(in.b.cfg.Socket, in.For, func(ctx context.Context, c *clientv3.Client) error {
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
		in.fill(in.b, in.b.cfg.Socket, 32<<20, 0, func() {})
	}
}

func fullQuota(in *incident) {
	if in.has(apps) {
		in.begin(judge.QuotaFull, everybody, "")
		in.fill(in.b, filepath.Join(in.b.Dir, "run", "apps", app.Guest, "peer.sock"), 2*app.GuestQuota, 0, func() {})
	}
}

// fill is a program that begins after a delay, and stores so many bytes unless that is refused. It goes on
// trying, since the compaction of history makes room. In the end it calls over, and deletes its keys.
func (in *incident) fill(b *box, socket string, most int64, delay time.Duration, over func()) {
	prefix := fmt.Sprint(filling, in.N, "/")
	end := in.Now() + delay + in.For
	time.Sleep(delay)
	b.dial(socket, in.For, func(ctx context.Context, c *clientv3.Client) error {
		sizes := []int64{min(most/16, 1<<20), 8 << 10, 1}
		for i, at := 0, 0; ctx.Err() == nil && most > 0; i++ {
			_, err := c.Put(ctx, fmt.Sprint(prefix, i), strings.Repeat("x", int(sizes[at])))
			if errors.Is(err, rpctypes.ErrNoSpace) {
				at = (at + 1) % len(sizes)
			} else {
				most -= sizes[at]
			}
			time.Sleep(10 * time.Millisecond)
			if err != nil || at == len(sizes)-1 {
				time.Sleep(300 * time.Millisecond)
			}
		}
		return nil
	})
	time.Sleep(end - in.Now())
	over()
	deleted := make(chan struct{})
	go func() {
		defer close(deleted)
		for !slices.ContainsFunc(in.boxes(), func(o *box) bool {
			return o.unfill(strings.Replace(socket, b.Dir, o.Dir, 1), prefix) == nil
		}) {
			time.Sleep(time.Second)
		}
	}()
	select {
	case <-deleted:
	case <-time.After(judge.MaxRecoveryTime): // a damaged site may need a person first, who comes only when all faults are over
	}
}

const filling = "filling/"

func (b *box) unfill(socket, prefix string) error {
	return b.dial(socket, 5*time.Second, func(ctx context.Context, c *clientv3.Client) error {
		_, err := c.Delete(ctx, prefix, clientv3.WithPrefix())
		return err
	})
}

// stock runs a client of etcd's on the machine. Its window stays small, so a stream that it does not read
// holds up the sender.
func (b *box) stock(limit time.Duration, use func(context.Context, *grpc.ClientConn) error) error {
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
// the node must go on, and its own member must answer.
func slowReader(in *incident) {
	const answerTime = 30 * time.Second // a rewrite of the database ends a copy that stands still after ten seconds
	if in.b.role() == "served" {
		return
	}
	in.begin(judge.Client, ifLeader, "")
	in.b.stock(2*answerTime, func(ctx context.Context, conn *grpc.ClientConn) error {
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
		answer, cancel := context.WithTimeout(ctx, answerTime)
		defer cancel()
		for err = errors.New("not yet"); err != nil && answer.Err() == nil; time.Sleep(100 * time.Millisecond) {
			if _, err = kv.DeleteRange(answer, &pb.DeleteRangeRequest{Key: ballast}); err == nil {
				_, err = member.Status(answer, &pb.StatusRequest{}) // other members may have served the write
			}
		}
		if err != nil && len(in.unsettled) == 1 {
			in.rec.Note(history.Op{Kind: judge.WriteDuringStall, Name: in.b.Name, Result: history.No, Error: err.Error()})
		}
		return nil
	})
}

// deadly are requests that crash etcd, at once, at a later start, or while it starts. None of them changes
// anything in a sound cluster.
var deadly = []struct {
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

// oddRequests restarts the program while a client sends those, from the moment at which the socket is there.
func oddRequests(in *incident) {
	in.begin(judge.Down, itsVictim, "")
	in.b.proc.Kill()
	in.b.start()
	in.b.stock(in.For, func(ctx context.Context, conn *grpc.ClientConn) error {
		for pause := time.Millisecond; ctx.Err() == nil; pause *= 2 {
			for _, r := range deadly {
				try, cancel := context.WithTimeout(ctx, time.Second)
				conn.Invoke(try, r.method, r.req, r.res) // most are refused
				cancel()
			}
			time.Sleep(min(pause, 2*time.Second))
		}
		return nil
	})
}
