// Package rig starts the processes of all runs and benchmarks: programs, daemons of peer,
// and clusters of a product with a node inside. To such a cluster it does what happens to
// machines: it kills them, stops them and cuts their network. Each fault is probed, so a fault that
// had no effect is noticed.
//
// As root each process of a cluster has a network namespace of its own. The rig talks to its
// processes over pipes and unix sockets, which a cut network does not cut.
package rig

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
)

// A Site is where one run has its files, processes, disks and networks. All of them
// carry its ID, by which the next run finds what a crashed one has left.
type Site struct {
	ID  string // a few digits
	Dir string

	// Guarded has the programs of all machines but the first run under peer guard.
	Guarded bool

	lock *os.File // held while the run lives

	mu    sync.Mutex
	ports []func() // each gives some on loopback back
}

const (
	prefix = "ctrun-"
	idVar  = "CTRUN_ID" // in the environment of every process of a run
)

// NewSite begins a run, and first removes what crashed ones left; left says what
// that was.
func NewSite() (s *Site, left []string, err error) {
	left, err = Sweep()
	if err != nil {
		return nil, nil, fmt.Errorf("remove what a crashed run left: %w", err)
	}
	for {
		dir, err := os.MkdirTemp("", prefix)
		if err != nil {
			return nil, nil, err
		}
		s := &Site{ID: strings.TrimPrefix(filepath.Base(dir), prefix), Dir: dir}
		// Another run may take the new directory for a crashed one's.
		if s.lock, err = lock(dir); err == nil {
			return s, left, nil
		}
		if !errors.Is(err, errTaken) {
			return nil, nil, err
		}
	}
}

// End ends the run's processes and networks. Its files stay if keep is set.
func (s *Site) End(keep bool) error {
	err := clear(s.ID)
	for _, release := range s.ports {
		release()
	}
	if !keep {
		err = errors.Join(err, os.RemoveAll(s.Dir))
	} else {
		err = errors.Join(err, os.Remove(filepath.Join(s.Dir, lockFile)))
	}
	return errors.Join(err, s.lock.Close())
}

// Sweep ends and removes the leftovers of crashed runs.
func Sweep() (left []string, err error) {
	dirs, err := filepath.Glob(filepath.Join(os.TempDir(), prefix+"*", lockFile))
	if err != nil {
		return nil, err
	}
	for _, file := range dirs {
		dir := filepath.Dir(file)
		l, err := lock(dir)
		if errors.Is(err, errTaken) {
			continue // it lives
		}
		if err != nil {
			return left, err
		}
		left = append(left, dir)
		err = errors.Join(clear(strings.TrimPrefix(filepath.Base(dir), prefix)), os.RemoveAll(dir), l.Close())
		if err != nil {
			return left, err
		}
	}
	return left, nil
}

const lockFile = "lock"

var errTaken = errors.New("its run lives")

func lock(dir string) (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(dir, lockFile), os.O_CREATE|os.O_RDWR, 0o600)
	if errors.Is(err, os.ErrNotExist) {
		return nil, errTaken // by who is removing it
	}
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		f.Close()
		return nil, errTaken
	}
	if _, err := os.Stat(f.Name()); err != nil {
		f.Close()
		return nil, errTaken // and removed since
	}
	return f, nil
}

// Name is the name prefix of the run's networks and control groups.
func (s *Site) Name() string { return prefix + s.ID }

// Mark stands in the environment of every process of the run.
func (s *Site) Mark() string { return idVar + "=" + s.ID }

// clear kills the processes of a run, stopped ones too, and removes its control
// groups, disks and networks.
func clear(id string) error {
	if err := errors.Join(killGroups(id), killAll(id), removeLimits(id), unmountAll(id)); err != nil {
		return err
	}
	names, err := os.ReadDir(netnsDir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, n := range names {
		if strings.HasPrefix(n.Name(), prefix+id+"-") {
			if out, err := exec.Command("ip", "netns", "del", n.Name()).CombinedOutput(); err != nil {
				return fmt.Errorf("remove the network %s: %w: %s", n.Name(), err, out)
			}
		}
	}
	return nil
}

// unmountAll unmounts the disks in the run's directory.
func unmountAll(id string) error {
	mounts, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return err
	}
	for line := range strings.Lines(string(mounts)) {
		at := strings.ReplaceAll(strings.Fields(line)[4], `\040`, " ")
		if strings.Contains(at, "/"+prefix+id+"/") {
			err = errors.Join(err, os.NewSyscallError("unmount "+at, syscall.Unmount(at, syscall.MNT_DETACH)))
		}
	}
	return err
}

// killAll kills by the run's ID in their environment, which no other process has.
func killAll(id string) error {
	envs, err := filepath.Glob("/proc/[0-9]*/environ")
	if err != nil {
		return err
	}
	mark := []byte(idVar + "=" + id)
	for _, file := range envs {
		env, err := os.ReadFile(file)
		if err != nil {
			continue // gone meanwhile, or not ours to read
		}
		pid, err := strconv.Atoi(filepath.Base(filepath.Dir(file)))
		if err != nil || pid == os.Getpid() {
			continue
		}
		for kv := range bytes.SplitSeq(env, []byte{0}) {
			if bytes.Equal(kv, mark) {
				syscall.Kill(pid, syscall.SIGKILL)
			}
		}
	}
	return nil
}
