package tenant

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/api/v3/version"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quorate/quorate/embed/etcdfile"
	"github.com/quorate/quorate/embed/memberdir"
)

const (
	snapshotChunkBytes  = 256 << 10
	maxSnapshotAttempts = 3           // the revision may be compacted while it is read
	snapshotSendTimeout = time.Minute // then a stalled caller loses the snapshot mutex
)

// Snapshot sends a snapshot that holds the application's data alone. A stock etcd can restore it.
func (s maintenanceService) Snapshot(_ *pb.SnapshotRequest, out pb.Maintenance_SnapshotServer) error {
	ctx, cancel := context.WithCancelCause(out.Context())
	defer cancel(nil)
	select {
	case s.exporting <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	s.wg.Go(func() { // Send blocks until the caller reads, or until this handler returns
		defer func() { <-s.exporting }()
		f, err := s.export(ctx)
		for try := 1; try < maxSnapshotAttempts && rpctypes.Error(err) == rpctypes.ErrCompacted; try++ {
			f, err = s.export(ctx)
		}
		if err == nil {
			defer f.Close()
			err = sendSnapshot(f, func(resp *pb.SnapshotResponse) error {
				defer time.AfterFunc(snapshotSendTimeout, func() { cancel(context.DeadlineExceeded) }).Stop()
				return out.Send(resp)
			})
		}
		cancel(err)
	})
	<-ctx.Done()
	if err := context.Cause(ctx); err != io.EOF {
		return err
	}
	return nil
}

// sendSnapshot sends a file and then its checksum, as etcd does. It returns io.EOF at the end.
func sendSnapshot(f *os.File, to func(*pb.SnapshotResponse) error) error {
	fi, err := f.Stat()
	if err != nil {
		return err
	}
	sum := sha256.New()
	for left := fi.Size(); left > 0; {
		part := make([]byte, min(left, snapshotChunkBytes))
		if _, err := io.ReadFull(f, part); err != nil {
			return fmt.Errorf("read the snapshot: %v", err)
		}
		sum.Write(part)
		left -= int64(len(part))
		if err := to(&pb.SnapshotResponse{RemainingBytes: uint64(left), Blob: part, Version: version.Cluster(version.Version) + ".0"}); err != nil {
			return err
		}
	}
	if err := to(&pb.SnapshotResponse{Blob: sum.Sum(nil)}); err != nil {
		return err
	}
	return io.EOF
}

// export writes the application's keys and leases into a file without a name, as of one revision and without
// history. The caller closes the file.
func (ns *Namespace) export(ctx context.Context) (_ *os.File, err error) {
	callCtx, cancel := context.WithTimeout(ctx, requestTimeout)
	leases, err := ns.part.leases(callCtx)
	cancel()
	if err != nil {
		return nil, err
	}
	size, err := ns.quota.used(ctx)
	if err != nil {
		return nil, err
	}
	f, err := ns.cfg.Scratch()
	if err != nil {
		return nil, status.Errorf(codes.FailedPrecondition, "the node cannot create a file for the snapshot: %v", err)
	}
	defer func() {
		if err != nil {
			f.Close()
		}
	}()
	checkSpace := func(written int64) error {
		free, err := memberdir.FreeBytes(f.Name())
		if need := max(0, size-written) + ns.cfg.KeepFree; err == nil && free < need {
			return status.Errorf(codes.ResourceExhausted,
				"there is not enough space for a snapshot: the node's disk has %d MiB free, "+
					"and the snapshot and the reserve for writes need %d MiB", free>>20, need>>20)
		}
		return nil
	}
	return f, etcdfile.Write(f.Name(), func() { os.Remove(f.Name()) }, func(to *etcdfile.Writer) error {
		to.Stepped = checkSpace
		if checkSpace(0) != nil {
			return checkSpace(0)
		}
		return ns.exportTo(ctx, to, leases)
	})
}

// exportTo writes the keys at the revision at which the leases were listed, so that each key's lease is there.
func (ns *Namespace) exportTo(ctx context.Context, to *etcdfile.Writer, leases *pb.LeaseLeasesResponse) error {
	rev := leases.Header.Revision
	to.OfApp(ns.cfg.Name)
	to.Compacted(rev, rev)
	var sub int64
	req := &pb.RangeRequest{Key: ns.keyspace.prefix, RangeEnd: ns.keyspace.end, Revision: rev}
	err := forEachChunk(ctx, ns.kv, req, func(resp *pb.RangeStreamResponse) (err error) {
		for _, kv := range resp.GetRangeResponse().GetKvs() {
			ns.keyspace.strip(kv)
			err = to.Change(etcdfile.Change{Revision: kv.ModRevision, Sub: sub, KV: kv})
			sub++
		}
		return err
	})
	if err != nil {
		return err
	}
	for _, l := range leases.Leases {
		callCtx, cancel := context.WithTimeout(ctx, requestTimeout)
		resp, err := ns.lease.LeaseTimeToLive(callCtx, &pb.LeaseTimeToLiveRequest{ID: l.ID})
		cancel()
		if err != nil && !errors.Is(rpctypes.Error(err), rpctypes.ErrLeaseNotFound) {
			return err
		}
		to.Lease(etcdfile.Lease{ID: l.ID, TTL: max(1, resp.GetGrantedTTL())}) // a lease that has expired meanwhile expires there too
	}
	return nil
}

// Defragment does nothing: the node defragments automatically.
func (s maintenanceService) Defragment(ctx context.Context, _ *pb.DefragmentRequest) (*pb.DefragmentResponse, error) {
	header, err := s.header(ctx)
	return &pb.DefragmentResponse{Header: header}, err
}
