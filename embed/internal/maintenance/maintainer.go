package maintenance

import (
	"log/slog"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver"

	"github.com/quorate/quorate/embed/internal/etcdpatch"
	"github.com/quorate/quorate/embed/internal/inprocess"
	"github.com/quorate/quorate/embed/memberdir"
)

const pollInterval = time.Second

// Member is what a Maintainer needs from the member that runs it.
type Member interface {
	// Sample returns the cached status, which is at most about a second old. Resample refreshes it.
	Sample() Sample
	Resample()
	// QuotaExhausted reports whether the database refuses writes that add data, with or without etcd's alarm.
	QuotaExhausted() bool
	// CheckFreeSpace returns an error unless a file of that size leaves the configured minimum free.
	CheckFreeSpace(bytes int64) error
	// AnyDiskLow reports whether the disk of any member is nearly full.
	AnyDiskLow() bool
	ConnectedToVoters() bool

	// RunAttached runs f while the server cannot close its database. It returns early if the member stops.
	RunAttached(f func() error) error
	Client() *clientv3.Client
	// RequestStepDown requests a leadership transfer without waiting for it.
	RequestStepDown(reason string)
	// LastChange scans the history that was added since its previous call.
	LastChange() int64
}

// A Sample holds values that etcd guards by locks which it may hold for long.
type Sample struct {
	DBSize, DBInUse int64 // bytes
	NoSpaceAlarm    bool
	CorruptAlarm    bool
	Voters          int
	Rank            int // the number of members with a lower ID
}

// Config configures a Maintainer.
type Config struct {
	Member  Member
	Server  *etcdserver.EtcdServer
	Private etcdpatch.Private
	Gates   *inprocess.Gates
	Logger  *slog.Logger

	Name            string // of the member
	Dir             memberdir.Dir
	QuotaBytes      int64 // the member's own quota; negative if there is none
	ElectionTimeout time.Duration
	Retention       Retention
	Virtual         bool // the member was started by embed.StartVirtual

	Fatal func(msg string, err error) // kills the member, like a fatal error of etcd
	Dead  <-chan struct{}             // closed after any fatal error
}

// A Maintainer maintains the storage of one member. Each Run method is a loop that needs its own goroutine, and exits
// when the member stops; ctx must be cancelled then. The loops share no mutable state.
type Maintainer struct {
	member  Member
	srv     *etcdserver.EtcdServer
	private etcdpatch.Private
	gates   *inprocess.Gates
	log     *slog.Logger

	name      string
	dir       memberdir.Dir
	ownQuota  int64
	election  time.Duration
	retention Retention
	virtual   bool

	fatal func(msg string, err error)
	dead  <-chan struct{}
}

// New returns a Maintainer. It starts no goroutine.
func New(c Config) *Maintainer {
	return &Maintainer{
		member:    c.Member,
		srv:       c.Server,
		private:   c.Private,
		gates:     c.Gates,
		log:       c.Logger,
		name:      c.Name,
		dir:       c.Dir,
		ownQuota:  c.QuotaBytes,
		election:  c.ElectionTimeout,
		retention: c.Retention,
		virtual:   c.Virtual,
		fatal:     c.Fatal,
		dead:      c.Dead,
	}
}

// quota returns the effective quota, which other members may lower. It is negative if there is none.
func (m *Maintainer) quota() int64 { return m.gates.Quota.EffectiveQuota(m.ownQuota) }
