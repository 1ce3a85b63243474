package rig

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/quorate/quorate/cluster-test/slowsync"
	"github.com/quorate/quorate/internal/listen"
	"github.com/quorate/quorate/node"
)

// A Daemon is peer run with a configuration file. Its data outlives its processes.
type Daemon struct {
	Name    string
	Dir     string            // has the configuration, the data, the sockets and the log
	Config  map[string]string // the keys of the file and their values in YAML, as of the next start
	Machine []string          // what its command line begins with, see [Machines.On]; nil: it runs here
	Disk    *slowsync.Disk    // answers its syncs; nil: the machine's disk does
	Program                   // the process that runs, or ran last

	site *Site
}

// NewDaemon is a node without others. It is not started yet.
func (s *Site) NewDaemon(name, dir string) (*Daemon, error) {
	d := &Daemon{Name: name, Dir: dir, site: s}
	d.Config = map[string]string{"data_dir": d.Data(), "socket": filepath.Join(dir, "peer.sock")}
	return d, os.MkdirAll(dir, 0o700)
}

// NewDaemons are the nodes n1, n2, … of one cluster below dir, one for each gossip address. The first
// ones are listed in join, and vote. None is started yet.
func (s *Site) NewDaemons(dir, cluster string, addrs []netip.AddrPort, listed int) (all []*Daemon, err error) {
	secret, err := NewSecret(dir)
	if err != nil {
		return nil, err
	}
	for i, at := range addrs {
		d, err := s.NewDaemon(nameOf(i), filepath.Join(dir, nameOf(i)))
		if err != nil {
			return nil, err
		}
		maps.Copy(d.Config, map[string]string{
			"name": d.Name, "cluster": cluster, "secret_file": secret, "base_port": fmt.Sprint(at.Port()), "join": List(addrs[:listed]),
		})
		all = append(all, d)
	}
	return all, nil
}

func nameOf(i int) string { return fmt.Sprint("n", i+1) }

// NewSecret writes a new secret for a cluster into dir, and returns the file.
func NewSecret(dir string) (file string, err error) {
	file = filepath.Join(dir, "secret")
	return file, errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(file, []byte(node.NewSecret()+"\n"), 0o600))
}

// List is a list of texts in YAML.
func List[T any](items []T) string {
	var all []string
	for _, it := range items {
		all = append(all, strconv.Quote(fmt.Sprint(it)))
	}
	return "[" + strings.Join(all, ", ") + "]"
}

// Loopback returns gossip addresses for n nodes, each with the two following ports. They are
// reserved until release is called.
func Loopback(n int) (addrs []netip.AddrPort, release func(), err error) {
	first, release, err := listen.ReservePorts(3 * n)
	for i := range n {
		addrs = append(addrs, netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), uint16(first+3*i)))
	}
	return addrs, release, err
}

// Loopback is [Loopback] for as long as the site lasts.
func (s *Site) Loopback(n int) ([]netip.AddrPort, error) {
	addrs, release, err := Loopback(n)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ports = append(s.ports, release)
	return addrs, nil
}

// Data is the node's data directory.
func (d *Daemon) Data() string { return filepath.Join(d.Dir, "data") }

// Log is the file with all that its processes have said.
func (d *Daemon) Log() string { return filepath.Join(d.Dir, "log") }

// Socket is its control socket.
func (d *Daemon) Socket() string { return d.Config["socket"] }

// Remote asks the node by its control socket.
func (d *Daemon) Remote() node.Remote { return node.Remote{Socket: d.Socket()} }

// Configure writes the configuration as it is now, and returns the file.
func (d *Daemon) Configure() (file string, err error) {
	var text strings.Builder
	for _, k := range slices.Sorted(maps.Keys(d.Config)) {
		fmt.Fprintf(&text, "%s: %s\n", k, d.Config[k])
	}
	file = filepath.Join(d.Dir, "peer.yaml")
	return file, errors.Join(os.MkdirAll(filepath.Dir(d.Socket()), 0o700), os.WriteFile(file, []byte(text.String()), 0o600))
}

// Start starts the daemon with the configuration as it is now. peer is the program, with any
// arguments that precede its command.
func (d *Daemon) Start(peer ...string) error {
	file, err := d.Configure()
	if err == nil {
		d.Program, err = d.site.Launch(Launch{Args: slices.Concat(d.Machine, peer, []string{"run", "--config", file}), Log: d.Log(), Mute: true, Disk: d.Disk})
	}
	return err
}

// Ready waits until the node has read through a majority.
func (d *Daemon) Ready(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	return d.ready(ctx, d.Name, d.Remote())
}

// End ends the daemon in order.
func (d *Daemon) End(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	if err := d.Stop(ctx, syscall.SIGTERM); err != nil {
		return fmt.Errorf("stop %s: %w", d.Name, err)
	}
	return nil
}

// Join is the join list with these gossip addresses.
func Join(addrs []netip.AddrPort) (list []string) {
	for _, at := range addrs {
		list = append(list, at.String())
	}
	return list
}
