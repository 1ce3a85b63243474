package node

import (
	"cmp"
	"os"
	"syscall"
	"time"

	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/records"
)

// Reset turns the node of cfg into a new node: it next starts without data and with another node ID,
// and joins its cluster as a new machine does. Of cfg, it uses DataDir, RequirePaths and WALDir; if that is
// empty, it uses the WAL directory that the node last had. The error wraps [ErrInUse] if a node runs
// there, and [ErrDataDir] if the WAL belongs to a node in another directory, of which DataDir may be a copy.
//
// Nothing is deleted. Reset moves what the node had to DataDir/kept-<etcd's cluster ID>-<UTC time> and
// returns that path, which is empty if there was nothing. A log in WALDir is moved to a directory of
// the same name in WALDir. Remove both directories when you need the space. If root calls Reset, the
// directories that it creates belong to the owner of DataDir.
func Reset(cfg Config) (kept string, err error) {
	if cfg.DataDir == "" {
		return "", configError("DataDir is empty", "a node without a data directory stores nothing", "name the directory")
	}
	fi, err := os.Stat(cfg.DataDir)
	if err == nil && !fi.IsDir() {
		err = syscall.ENOTDIR
	}
	if err != nil {
		return "", datadir.Refuse("there is no data directory "+cfg.DataDir, err.Error(), "name the directory of the node, as its configuration has it", err)
	}
	dir := cfg.toEnv().Dir()
	if err := dir.CheckVolumes(cfg.RequirePaths); err != nil { // the lock would put the bare mount point in use
		return "", err
	}
	defer func() { // after the lock is free
		if kept != "" {
			records.RecordOfflineChange(dir, "reset", "")
		}
	}()
	lock, err := dir.Lock()
	if err != nil {
		return "", err
	}
	defer lock.Unlock()
	if s, err := dir.LoadState(); err == nil && dir.WAL == "" {
		dir.WAL = s.WALDir
	}
	if err := cmp.Or(dir.CheckMounted(dir.WAL), dir.CheckWALOwner()); err != nil {
		return "", err
	}
	return dir.Reset(time.Now())
}
