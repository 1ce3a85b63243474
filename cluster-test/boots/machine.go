package boots

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/cluster-test/rig"
)

// A machine has an address, a disk and a configuration, and runs peer while it is
// on. While it is off, it has no Program.
type machine struct {
	*rig.Daemon
	b    *boot
	i    int
	port int    // of gossip; cluster RPC and raft follow
	list string // of which join list it is
	want Want
}

const running = -1 // in place of an exit code

// write puts a file beside the configuration, for its owner only.
func (m *machine) write(name, text string) (path string) {
	path = filepath.Join(m.Dir, name)
	m.b.do(func() error { return os.WriteFile(path, []byte(text), 0o600) })
	return path
}

// on starts peer with the configuration as it is now.
func (m *machine) on() {
	m.b.do(func() error {
		m.b.note("start %s", m.Name)
		return m.Start(m.b.peer)
	})
}

// off takes its power.
func (m *machine) off() {
	if m.Runs() {
		m.b.note("kill %s", m.Name)
		m.Off()
	}
	m.Program = rig.Program{}
}

// stop ends peer in good order.
func (m *machine) stop() {
	m.b.do(func() error {
		m.b.note("stop %s", m.Name)
		if err := m.End(m.b.ctx); err != nil {
			return fmt.Errorf("%w: %w", errOpen, err)
		}
		m.Program = rig.Program{}
		return nil
	})
}

// exit is the code with which peer has ended, or running.
func (m *machine) exit() int {
	switch {
	case !m.Started():
		return 0
	case m.Runs():
		return running
	}
	return m.ExitCode()
}

// wipe gives a machine that is off an empty disk. What the old one said is kept
// for the judge.
func (m *machine) wipe() {
	m.b.do(func() error {
		m.b.note("wipe %s", m.Name)
		return errors.Join(m.remember(), os.RemoveAll(m.Data()))
	})
}

// remember records the cluster that the node belongs to, according to its disk.
func (m *machine) remember() error {
	s, err := bootstrap.LoadState(m.Data())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil && s.Member && s.EtcdCluster != 0 {
		m.b.seen.Member = append(m.b.seen.Member, Membership{m.Name, m.list, fmt.Sprintf("%x", s.EtcdCluster)})
	}
	return err
}

// copyFrom gives a machine that is off a copy of the disk of another one that is.
func (m *machine) copyFrom(from *machine) {
	m.b.do(func() error {
		m.b.note("copy the disk of %s to %s", from.Name, m.Name)
		if err := errors.Join(os.RemoveAll(m.Data()), os.CopyFS(m.Data(), os.DirFS(from.Data()))); err != nil {
			return err
		}
		return filepath.WalkDir(m.Data(), func(path string, e fs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			return os.Chmod(path, map[bool]fs.FileMode{true: 0o700, false: 0o600}[e.IsDir()])
		})
	})
}

// look returns the node's current state.
func (m *machine) look(ctx context.Context) Node {
	n := Node{Name: m.Name, List: m.list, Want: m.want, Exit: m.exit()}
	if n.Exit == running {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		n.Status, _ = m.Remote().Status(ctx) // one that cannot be asked yet shows nothing
	}
	return n
}
