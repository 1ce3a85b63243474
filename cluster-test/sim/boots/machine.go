//go:build linux && amd64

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
	"github.com/quorate/quorate/cluster-test/sim/kernel"
	"github.com/quorate/quorate/cmd/peer/command"
	"github.com/quorate/quorate/node"
)

// A machine has an address, a disk and a configuration, and runs peer while it is on.
type machine struct {
	*kernel.Machine
	Config map[string]string
	b      *boot
	i      int
	port   int    // of gossip; cluster RPC and raft follow
	list   string // of which join list it is
	want   Want

	proc *kernel.Process // nil while it is off
	quit func()
	exit int // the code with which peer has ended, or running
}

func (m *machine) data() string   { return filepath.Join(m.Disk.Dir, "data") }
func (m *machine) socket() string { return filepath.Join(m.Dir, "peer.sock") }

const running = -1 // in place of an exit code

// write puts a file beside the configuration, for its owner only.
func (m *machine) write(name, text string) (path string) {
	path = filepath.Join(m.Dir, name)
	m.b.do(func() error { return os.WriteFile(path, []byte(text), 0o600) })
	return path
}

// on starts peer with the configuration as it is now.
func (m *machine) on() {
	text := ""
	for key, value := range m.Config {
		text += key + ": " + value + "\n"
	}
	config := m.write("peer.yaml", text)
	m.b.note("start %s", m.Name)
	var ctx context.Context
	ctx, m.quit = context.WithCancel(context.Background())
	m.exit, m.proc = running, m.Start(func() {
		app := command.App()
		app.ErrWriter = m.b.Log(m.Name)
		m.exit = command.Run(ctx, app, []string{"peer", "run", "--config", config})
	})
}

// off takes its power.
func (m *machine) off() {
	m.b.note("power cut of %s", m.Name)
	m.PowerCut()
	m.proc = nil
}

// stop ends peer in good order.
func (m *machine) stop() {
	m.b.note("stop %s", m.Name)
	m.quit()
	<-m.proc.Ended
	m.off()
	if m.exit != 0 {
		m.b.do(func() error { return fmt.Errorf("%s has stopped with %d", m.Name, m.exit) })
	}
}

// wipe gives a machine that is off an empty disk. What the old one said is kept
// for the judge.
func (m *machine) wipe() {
	m.b.note("wipe %s", m.Name)
	m.b.do(m.remember)
	m.Disk.Replace(nil)
}

// remember records the cluster that the node belongs to, according to its disk.
func (m *machine) remember() error {
	s, err := bootstrap.LoadState(m.data())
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
	m.b.note("copy the disk of %s to %s", from.Name, m.Name)
	m.Disk.Replace(from.Disk.Image())
}

// look returns the node's current state.
func (m *machine) look() Node {
	n := Node{Name: m.Name, List: m.list, Want: m.want, Exit: m.exit}
	if m.proc.Crash != "" {
		m.b.do(func() error { return fmt.Errorf("%s: %s\n%s", m.Name, m.proc.Crash, m.proc.Stack) })
	}
	m.Run(func() (err error) { // one that cannot be asked yet shows nothing
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		n.Status, err = node.Remote{Socket: m.socket()}.Status(ctx)
		return err
	})
	return n
}
