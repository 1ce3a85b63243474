package datadir

import (
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/pki"
)

// Leases records the leases of this node in its data directory. The next start
// can then revoke what a killed process left, so that its locks are free at
// once. The list is only a hint. A lease that is missing from it expires, and a lease that is already gone is no error.
type Leases struct {
	path      string
	processID string // this process's random ID; empty if its end cannot be proven
	log       *slog.Logger

	mu        sync.Mutex
	inherited []int64 // leases of a previous run that are not revoked yet
	live      []int64
	closed    bool
	frozen    bool // the file stays as it is
}

// leaseFormat is the version of leases.json.
const leaseFormat = 1

// LeaseList is the content of leases.json.
type LeaseList struct {
	Format    int     `json:"format"`
	Leases    []int64 `json:"leases"`
	ProcessID string  `json:"life,omitempty"`   // the random ID of the process that wrote the list; see alive.go
	Closed    bool    `json:"closed,omitempty"` // the node was closed, and could not revoke these leases
}

// OpenLeases reads the leases that the previous process left. While that process lives, one of its
// callbacks may still run under a lease. The leases are then not revoked, and expire with their TTL. A
// guard needs cluster and tls to reach the other nodes.
func (d Dir) OpenLeases(cluster string, tls pki.Files, log *slog.Logger) *Leases {
	processID, lockErr := d.holdAliveLock(cluster, tls)
	if lockErr != nil {
		log.Warn("the exit of this process cannot be detected: if it dies, its locks stay held for their TTL", "dir", d.Path, "err", lockErr)
	}
	l := d.NewLeases(log)
	l.processID = processID
	c, err := d.ReadLeases()
	if err != nil {
		log.Warn("the lease list cannot be read, and is ignored: the leases expire within their TTL", "file", l.path, "err", err)
	}
	if !errors.Is(lockErr, ErrProcessAlive) {
		l.inherited = c.Leases
	}
	return l
}

// UpdateCluster writes the node's current cluster and certificates into the file "alive", where a guard
// reads them. Both may change when the node restarts within its process.
func (l *Leases) UpdateCluster(d Dir, cluster string, tls pki.Files) {
	if l.processID == "" { // a guard does nothing for this process
		return
	}
	if _, err := d.holdAliveLock(cluster, tls); err != nil {
		l.log.Warn("the exit of this process cannot be detected: if it dies, its locks stay held for their TTL", "dir", d.Path, "err", err)
	}
}

// NewLeases returns an empty list. It is for a temporary directory, which no later process uses.
func (d Dir) NewLeases(log *slog.Logger) *Leases { return &Leases{path: d.join(leaseName), log: log} }

// ReadLeases reads the directory's list of leases. A missing file counts as an empty list.
func (d Dir) ReadLeases() (c LeaseList, err error) {
	b, err := os.ReadFile(d.join(leaseName))
	if errors.Is(err, fs.ErrNotExist) {
		return c, nil
	}
	if err == nil {
		err = json.Unmarshal(b, &c)
	}
	if err == nil && c.Format != leaseFormat {
		err = formatError(c.Format, leaseFormat)
	}
	if err != nil {
		return LeaseList{}, err
	}
	return c, nil
}

// Record implements recipes.Options.Record. It is called with all live leases before a key is
// attached to a new lease, and before a caller is told a lease's deadline.
func (l *Leases) Record(live []int64) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.live = slices.Clone(live)
	return l.write()
}

// Inherited returns the leases of the previous process that are not revoked yet.
func (l *Leases) Inherited() []int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.inherited)
}

// ForgetInherited drops the inherited leases from the list.
func (l *Leases) ForgetInherited() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.inherited = nil
	_ = l.write() // an error is harmless: the next start only revokes them again
}

// Close records in the file that the node was closed, if any lease is left on the list.
func (l *Leases) Close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	if len(l.inherited)+len(l.live) > 0 {
		_ = l.write() // without the flag, a guard assumes that the process crashed
	}
}

// Freeze stops all further writes, so the file stays as a killed process would leave it.
func (l *Leases) Freeze() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.frozen = true
}

// write replaces the list. If that fails, it removes the old list, which may name a
// lease that must no longer end early. An error means that the old list may still be there.
func (l *Leases) write() error {
	if l.frozen {
		return nil
	}
	all := slices.Concat(l.inherited, l.live)
	slices.Sort(all)
	b, err := json.Marshal(LeaseList{Format: leaseFormat, Leases: slices.Compact(all), ProcessID: l.processID, Closed: l.closed})
	if err == nil {
		err = disk.WriteOwned(l.path, append(b, '\n'), 0o600)
	}
	if err == nil {
		return nil
	}
	l.log.Warn("the lease list cannot be written: after a restart, the leases will last for their TTL", "err", err)
	removeErr := os.Remove(l.path)
	if removeErr == nil || errors.Is(removeErr, fs.ErrNotExist) { // a power cut must not bring the old list back
		removeErr = disk.SyncDir(filepath.Dir(l.path))
	}
	if removeErr != nil && !errors.Is(removeErr, fs.ErrNotExist) {
		return errors.Join(err, removeErr)
	}
	return nil
}
