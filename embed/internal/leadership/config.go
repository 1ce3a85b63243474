package leadership

import (
	"context"
	"log/slog"
	"net/http"
	"time"

	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/raft/v3"

	"github.com/quorate/quorate/embed/internal/inprocess"
)

// Member is what this package needs from the member that runs it.
type Member interface {
	// Voters and PeerURLs read the cached member list, and never block. PeerURLs is empty for an unknown ID.
	Voters() []uint64
	PeerURLs(id uint64) []string
	// QueryPeer sends a GET to a peer's raft port. It returns the response with its body closed, or nil on failure.
	QueryPeer(ctx context.Context, id uint64, path string) *http.Response
	// TransferLeadership and StepDown transfer leadership to a voter, and wait for the result. Only TransferLeadership
	// delays writes meanwhile.
	TransferLeadership(ctx context.Context, to uint64) error
	StepDown(ctx context.Context, to uint64) error
	// SpaceLow reports whether the member's disk is nearly full.
	SpaceLow() bool
	IsStopping() bool
}

// Config configures a Failover or a Transferer.
type Config struct {
	Member          Member
	Server          *etcdserver.EtcdServer
	Raft            raft.Node // nil if this etcd version hides it
	Gates           *inprocess.Gates
	Logger          *slog.Logger
	ElectionTimeout time.Duration
}

// deps is the immutable part of Failover and Transferer.
type deps struct {
	member   Member
	srv      *etcdserver.EtcdServer
	raft     raft.Node
	gates    *inprocess.Gates
	log      *slog.Logger
	election time.Duration
}

func newDeps(c Config) deps {
	return deps{member: c.Member, srv: c.Server, raft: c.Raft, gates: c.Gates, log: c.Logger, election: c.ElectionTimeout}
}
