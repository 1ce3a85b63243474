package embed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/url"
	"path/filepath"
	"time"

	etcdembed "go.etcd.io/etcd/server/v3/embed"

	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/embed/router"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/process"
)

// EtcdConfig is etcd's own configuration, which the field EtcdConfig of [Config] may change.
type EtcdConfig = etcdembed.Config

// Config configures a member. [Start] requires Name, Dir and PeerURL. [StartVirtual] requires Name and Dir, and uses
// only the fields that its comment lists.
type Config struct {
	// Name is the member's name in the cluster, unique and never reused. The name
	// identifies the owner of a data directory: a directory that holds a member
	// with a different name is refused.
	Name string

	// Dir holds the database, and also the write-ahead log (WAL) if WALDir is empty. It is created with mode 0700,
	// locked while the member runs, and never shared.
	Dir string

	// WALDir is a directory for the WAL, preferably on a separate disk. Like Dir, it is locked and never shared. If
	// empty, the WAL is in Dir.
	WALDir string

	// PeerURL is the address that other members use, such as "https://10.0.0.1:4782". It
	// may change between two starts. A founder that has no data yet uses its entry in
	// InitialCluster instead.
	PeerURL string

	// ListenURL is the address that the member listens on, such as
	// "https://0.0.0.0:4782". If empty, PeerURL is used.
	ListenURL string

	// InitialCluster maps the names of the founders to their peer URLs. If nil, this
	// member founds a cluster alone. It is ignored when Dir holds a member.
	InitialCluster map[string]string

	// RaftID is set for a member that joins a running cluster. It is the member's ID in the member list; see
	// [Member.Admit]. InitialCluster must then list members of that cluster, and at least one must be reachable. If Dir
	// already holds a member, that member must have this ID.
	RaftID uint64
	// Token distinguishes clusters founded with equal names and addresses. If
	// empty, "quorate". It is ignored when Dir holds a member.
	Token string

	// PeerTLS holds the certificates for connections between members. It is
	// required for an https PeerURL.
	PeerTLS PeerTLS

	// Socket is the path of a unix socket for etcd's own protocol (etcdctl, and
	// other processes of this machine). If empty, there is none. A path of more
	// than 107 bytes is refused: the kernel cannot bind it.
	Socket string

	// SocketMode is the mode of Socket. If zero, 0600.
	SocketMode fs.FileMode

	// Meanwhile is a router to which requests on Socket are proxied while its target is a [router.Remote].
	// Otherwise, or if Meanwhile is nil, the member serves them, and they wait for its first quorum.
	Meanwhile *router.Router

	// Tick is the interval of raft's clock and heartbeats. Election is the time without
	// a heartbeat after which an election starts. If zero, Tick is 100 ms, and Election
	// is 1 s or five Ticks, whichever is longer. Election is at least five Ticks and at
	// most 50 s; both are whole milliseconds, and equal on all members.
	Tick, Election time.Duration

	// QuotaBytes limits the size of the database. Above that size, etcd raises an
	// alarm and refuses writes until the alarm is cleared. If zero, 512 MiB. A
	// higher limit takes effect only once all members have it; see [QuotasKey].
	QuotaBytes int64

	// LargeRequests lets requests on the keys of applications be as large as any application may allow; see
	// package tenant. All other keys keep etcd's usual limits.
	LargeRequests bool

	// MinFreeBytes is the free space that must remain on the disks of Dir and WALDir.
	// Below it, writes that need space are refused, because a full disk kills the
	// member. Such writes are also refused when few inodes are left. If zero,
	// 128 MiB; if negative, free space is not checked.
	MinFreeBytes int64

	// Governed, if set, means that only the program changes the member list, by
	// [Member.Admit], Promote and Remove. etcd's own check of such changes is off,
	// since it forbids some safe changes. If an etcd client, in process or on Socket,
	// asks to remove a member, Governed is called. All other changes by clients are
	// refused with [ErrGoverned]. If Governed is nil, etcd's clients may change the
	// member list, and etcd's check applies.
	Governed func(ctx context.Context, remove uint64) error
	// BeforeCopy, if set, is called before a raft snapshot from the leader replaces this member's data. The snapshot
	// is rejected if the member has been stopped when BeforeCopy returns. ctx is cancelled when the member stops.
	BeforeCopy func(ctx context.Context)
	// BeforeUnverifiedCopy, if set, is called after BeforeCopy if the leader could not verify that it has this member's
	// writes, as when its WAL no longer reaches back to them. m has applied all that it has committed, and size is that
	// of the raft snapshot in bytes, or 0. If the leader has to repeat its snapshot, there is no second call. The snapshot
	// waits only until ctx is done: for 10 s, and a second for each 4 MiB of m's data.
	BeforeUnverifiedCopy func(ctx context.Context, m *Member, size int64)
	// NoFsync disables fsync. A crash of the machine
	// then loses acknowledged writes, so use NoFsync only in tests.
	NoFsync bool

	// Logger receives the log of this package and of etcd. If nil, nothing is
	// logged.
	Logger *slog.Logger

	// OnFatal is called once when the member dies, with the error that [Member.Err]
	// returns. OnFatal must not block for long: when etcd panics, the process exits as
	// soon as OnFatal returns, or after one second.
	OnFatal func(error)

	// AllowUntestedEtcd lets the member run with another minor version of etcd, which may convert the data permanently,
	// or with one whose lease expiry it cannot fix. A leader that was paused may then expire leases early. If false,
	// Start refuses such a version with [ErrConfig].
	AllowUntestedEtcd bool

	// EtcdConfig may change etcd's configuration and is applied last. Nothing is
	// promised about a member whose configuration it changed.
	EtcdConfig func(*EtcdConfig)
}

// PeerTLS are the files for TLS between members, PEM encoded. Certificates are
// read again at each handshake, so a file that is replaced atomically is used
// at once; the CA is read at the start, and by [Member.Retrust].
type PeerTLS struct {
	CertFile, KeyFile             string   // this member's server certificate
	ClientCertFile, ClientKeyFile string   // this member's client certificate; if empty, CertFile and KeyFile
	CAFile                        string   // the authority that signs both
	ServerName                    string   // the name every member's certificate carries; if empty, the host of the URL
	AllowedCNs                    []string // the common names of members; if empty, any that CAFile signed
}

const (
	defaultTick     = 100 * time.Millisecond
	defaultElection = time.Second
	defaultQuota    = 512 << 20
	defaultMinFree  = 128 << 20
	maxElection     = 50 * time.Second
	maxSocketPath   = 107 // sun_path is 108 bytes including its terminating zero
)

// withDefaults returns c with defaults in the unset fields. It has no side effects.
func (c Config) withDefaults() Config {
	if c.Tick == 0 {
		c.Tick = defaultTick
	}
	if c.Election == 0 {
		c.Election = max(defaultElection, 5*c.Tick)
	}
	if c.QuotaBytes == 0 {
		c.QuotaBytes = cmp.Or(process.TestDatabase, defaultQuota)
	}
	if c.MinFreeBytes == 0 {
		c.MinFreeBytes = defaultMinFree
	}
	if c.SocketMode == 0 {
		c.SocketMode = 0o600
	}
	if c.Token == "" {
		c.Token = "quorate"
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

// validate checks only the values, not files or ports.
func (c Config) validate(virtual bool) error {
	if err := process.CheckFIPS(); err != nil {
		return &problem.Error{Problem: err.(*problem.Error).Problem, Err: errors.Join(ErrConfig, err)}
	}
	if err := c.validateServer(); err != nil {
		return err
	}
	if virtual {
		return nil
	}
	return c.validatePeers()
}

// validateServer checks the fields that a virtual member uses too.
func (c Config) validateServer() error {
	switch {
	case c.Name == "":
		return configError("the member has no name", "Config.Name is empty", "set a name that is unique in the cluster")
	case c.Dir == "":
		return configError("the member has no data directory", "Config.Dir is empty", "set a directory that only this member uses")
	case c.Tick < time.Millisecond || c.Tick%time.Millisecond != 0 || c.Election%time.Millisecond != 0:
		return configError(fmt.Sprintf("tick %v and election %v are invalid", c.Tick, c.Election),
			"both must be whole numbers of milliseconds", "set them to 100ms and 1s, for example")
	case c.Election < 5*c.Tick || c.Election > maxElection:
		return configError(fmt.Sprintf("election %v is invalid", c.Election),
			fmt.Sprintf("it must be between five ticks (%v) and %v", 5*c.Tick, maxElection), "set it to ten ticks, for example")
	case c.QuotaBytes < 0:
		return configError("the database quota is invalid", "it is negative", "leave it 0 for 512 MiB")
	}
	return nil
}

func (c Config) validatePeers() error {
	u, err := url.Parse(c.PeerURL)
	if err != nil || u.Host == "" || (u.Scheme != "https" && u.Scheme != "http") {
		return configError(fmt.Sprintf("the peer URL %q is invalid", c.PeerURL),
			"it is not of the form https://host:port", "set a URL such as https://127.0.0.1:2380")
	}
	hasCerts := c.PeerTLS.CertFile != "" && c.PeerTLS.KeyFile != "" && c.PeerTLS.CAFile != ""
	if u.Scheme == "https" && !hasCerts {
		return configError("the peer URL uses https, but certificates are missing",
			"PeerTLS needs CertFile, KeyFile and CAFile", "set them, or use http on loopback")
	}
	if c.InitialCluster != nil && c.InitialCluster[c.Name] == "" && c.RaftID == 0 {
		return configError("this member is not among the founding members", fmt.Sprintf("InitialCluster does not name %q", c.Name), "add it with its peer URL")
	}
	return nil
}

func configError(what, why, do string) error {
	return problem.Refuse(ErrConfig, "config", what, why, do)
}

// resolvePaths makes the paths absolute, since the working directory may change.
func (c *Config) resolvePaths() error {
	for _, p := range []*string{&c.Dir, &c.WALDir, &c.Socket} {
		if *p == "" {
			continue
		}
		a, err := filepath.Abs(*p)
		if err != nil {
			return fmt.Errorf("resolve %s: %w", *p, err)
		}
		*p = a
	}
	return nil
}

func (c Config) dir() memberdir.Dir { return memberdir.Dir{Data: c.Dir, Log: c.WALDir} }
