package datadir

import (
	"log/slog"
	"path/filepath"
	"slices"

	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/problem/field"
)

// A product that embedded etcd before may give the node the directory that has etcd's data.

// wasUsed reports whether a node has ever run in the directory. A reset leaves the journal and retained data.
func (d Dir) wasUsed() bool {
	return d.HasState() || exists(d.join(stateCopyName)) || exists(d.join(journalName)) || len(namesWithPrefix(d.Path, retainedPrefix)) > 0
}

// hasEtcdData reports whether dir is laid out like the data directory of an etcd.
func hasEtcdData(dir string) bool { return exists(memberdir.Dir{Data: dir}.DB()) }

// CheckEtcdData refuses the data directory of an etcd, since the node would serve an empty store beside that data. If a
// node has used the directory before, it only warns.
func (d Dir) CheckEtcdData(log *slog.Logger) error {
	if !hasEtcdData(d.Path) {
		return nil
	}
	what, why := d.Path+" has the data of an etcd", "a node keeps its data elsewhere, and does not serve the keys in "+d.join("member")
	if d.wasUsed() {
		log.Warn(what, "why", why, "do", "once that data is imported or no longer needed, move it away; to import it, see docs/from-etcd.md")
		return nil
	}
	return Refuse(what, why, "import them before the first start, with node.Restore and RestoreOptions.App, or with: peer app import NAME "+
		problem.ShellQuote(d.Path)+"; to start without them, set "+field.DataDir+" elsewhere", nil)
}

// EtcdInTheWay returns advice if the member's directory has files although no node has used the data directory, or "".
func (d Dir) EtcdInTheWay() string {
	if d.wasUsed() || len(namesWithPrefix(d.Member(), "")) == 0 {
		return ""
	}
	return "if " + d.Member() + " has the data of an etcd, set " + field.DataDir + " elsewhere, such as " + problem.ShellQuote(d.join("node")) +
		", and import that data (peer app import NAME FROM)"
}

// CheckImport refuses an import that the node would follow by moving or deleting one of the sources, which are paths.
func (d Dir) CheckImport(sources ...string) error {
	own := []string{d.ExternalWAL()}
	if d.WAL != "" {
		own = append(own, d.NextWAL())
	}
	for _, name := range append(namesOf(essential, regenerated), nextDir) {
		own = append(own, d.join(name))
	}
	for _, source := range slices.DeleteFunc(slices.Clone(sources), func(s string) bool { return s == "" }) {
		path, _ := filepath.Abs(source)
		for _, dir := range own {
			if dir != "" && (Dir{Path: dir}).contains(path) {
				return Refuse("the source "+source+" is in the node's way, so nothing was changed",
					"the node uses "+dir+" for its own data, and would move what is there",
					"set "+field.DataDir+" and "+field.WALDir+" elsewhere, such as "+problem.ShellQuote(d.join("node"))+", or move the source", nil)
			}
		}
	}
	if do := d.EtcdInTheWay(); do != "" {
		return Refuse(d.Member()+" is in the node's way, so nothing was changed", "the node uses that name for its own data, and would move what is there", do, nil)
	}
	return nil
}
