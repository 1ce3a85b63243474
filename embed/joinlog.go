package embed

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"

	"github.com/quorate/quorate/internal/problem"
)

// joinWait bounds the question for the cluster's ID.
const joinWait = 5 * time.Second

// joinLog makes the log of a member that was let into a cluster which runs, if it has
// none: the log's head says which member of which cluster this is, and the leader
// sends the rest.
//
// etcd would ask the other members who this one is, and take the first answer. Who
// lags may still list this address under a raft ID that has voted, and a member that
// votes again with an empty log breaks what its first vote was for. Here the caller
// says which ID it is, and the others are only asked for the cluster's, which never
// changes.
func joinLog(ctx context.Context, c Config) error {
	if c.RaftID == 0 {
		return nil
	}
	if has, err := c.dir().HasLog(); err != nil {
		return err
	} else if has {
		return c.dir().CheckID(c.RaftID)
	}
	cluster, err := askCluster(ctx, c)
	if err != nil {
		return err
	}
	return c.dir().CreateLog(c.RaftID, uint64(cluster))
}

// askCluster returns the cluster's ID as the first member says it that answers. All
// are asked at the same time: one that swallows packets holds nobody up.
func askCluster(ctx context.Context, c Config) (types.ID, error) {
	ctx, cancel := context.WithTimeout(ctx, joinWait)
	defer cancel()
	rt, err := rafthttp.NewRoundTripper(c.peerTLS(), joinWait)
	if err != nil {
		return 0, fmt.Errorf("read peer certificates: %w", err)
	}
	defer (&http.Client{Transport: rt}).CloseIdleConnections()
	type answer struct {
		id  types.ID
		err error
	}
	answers := make(chan answer, len(c.InitialCluster))
	asked := 0
	for _, name := range slices.Sorted(maps.Keys(c.InitialCluster)) {
		if name == c.Name {
			continue
		}
		asked++
		go func() {
			id, err := clusterOf(ctx, rt, c.InitialCluster[name])
			answers <- answer{id, err}
		}()
	}
	errs := []error{errors.New("InitialCluster names no other member")}
	for i := range asked {
		a := <-answers
		if a.err == nil {
			cancel()
			for range asked - i - 1 { // they use rt
				<-answers
			}
			return a.id, nil
		}
		errs = append(errs[min(i, 1):], a.err)
	}
	if err := context.Cause(ctx); err != nil && !errors.Is(err, context.DeadlineExceeded) {
		return 0, fmt.Errorf("ask the cluster for its ID: %w", err)
	}
	cause := errors.Join(errs...)
	return 0, problem.RefuseCause(ErrNoAnswer, cause, "no-member-answers", "no member of the cluster answers on its raft port", cause.Error(),
		"open the raft port (4782 by default) for TCP between the nodes; it is tried again")
}

func clusterOf(ctx context.Context, rt http.RoundTripper, url string) (types.ID, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url+"/members", nil)
	if err != nil {
		return 0, fmt.Errorf("ask %s: %w", url, err)
	}
	resp, err := rt.RoundTrip(req)
	if err != nil {
		return 0, fmt.Errorf("ask %s: %w", url, err)
	}
	defer resp.Body.Close()
	io.Copy(io.Discard, io.LimitReader(resp.Body, 1<<20))
	id, err := types.IDFromString(resp.Header.Get("X-Etcd-Cluster-ID"))
	if err != nil || id == 0 {
		return 0, fmt.Errorf("ask %s: it does not say which cluster it is in (%s)", url, resp.Status)
	}
	return id, nil
}
