//go:build linux

package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/quorate/quorate/internal/lan"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

var address = netip.MustParseAddr("10.98.0.100")

// A site is three machines, and a client that pings the address every few milliseconds.
type site struct {
	*lan.LAN
	dir        string
	watch      *lan.Watch
	processes  []*exec.Cmd
	candidates [3]*exec.Cmd
	client     *recipes.Client
}

func newSite(dir string) *site {
	l := must(lan.New(3))
	return &site{LAN: l, dir: dir, watch: must(l.Watch(3*time.Millisecond, address))}
}

func (s *site) close() {
	if s.client != nil {
		s.client.Close(context.Background())
	}
	for _, p := range slices.Backward(s.processes) {
		p.Process.Signal(syscall.SIGTERM)
		p.Wait()
	}
	if s.watch != nil {
		s.watch.Close()
	}
	s.Close()
}

func (s *site) write(name, format string, args ...any) string {
	path := filepath.Join(s.dir, name)
	check(os.WriteFile(path, fmt.Appendf(nil, format, args...), 0o600))
	return path
}

func (s *site) start(machine int, program string, args ...string) *exec.Cmd {
	out := must(os.OpenFile(filepath.Join(s.dir, fmt.Sprint(machine, ".log")), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600))
	defer out.Close()
	cmd := exec.Command(program, args...)
	cmd.Stderr, cmd.SysProcAttr = out, &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	s.Machines[machine].Do(func() { check(cmd.Start()) })
	s.processes = append(s.processes, cmd)
	return cmd
}

func (s *site) node(i int) node.Remote {
	return node.Remote{Socket: filepath.Join(s.dir, fmt.Sprint(i), "peer.sock")}
}

func (s *site) status(i int) node.Status { return must(s.node(i).Status(context.Background())) }

func (s *site) startNodes(timing string) {
	secret := s.write("secret", "%s\n", node.NewSecret())
	for i := range 3 {
		s.start(i, *peer, "run", "--config", s.write(fmt.Sprint(i, ".yaml"), "name: box%d\ncluster: bench\njoin: [10.98.0.1, 10.98.0.2, 10.98.0.3]\nsecret_file: %s\ndata_dir: %s\nsocket: %s\n%s\n",
			i, secret, filepath.Dir(s.node(i).Socket), s.node(i).Socket, timing))
	}
	for i := range 3 {
		until(func() bool { return s.node(i).WaitReady(context.Background(), true) == nil })
	}
	s.client = must(node.Dial(context.Background(), s.node(0).Socket))
}

func (s *site) startCandidates(flags ...string) {
	for i := range 3 {
		s.startCandidate(i, flags...)
	}
}

func (s *site) startCandidate(i int, flags ...string) {
	s.candidates[i] = s.start(i, *peer, append([]string{"vip", "web", address.String(), "--socket", s.node(i).Socket}, flags...)...)
}

// election waits until somebody leads.
func (s *site) election() (info recipes.ElectionInfo) {
	until(func() bool { info, _ = s.client.Election("web").Info(context.Background()); return info.Leader != nil })
	return info
}

func (s *site) transfer(to string) {
	_ = s.client.Election("web").Transfer(context.Background(), to) // the callers look at the result
}

// settle waits until all machines have a quorum and a candidate.
func (s *site) settle() {
	until(func() bool {
		return s.status(0).Quorum && s.status(1).Quorum && s.status(2).Quorum && len(s.election().Waiters) == 2
	})
	s.linger()
}

// linger makes faults come at any moment between two renewals.
func (s *site) linger() { time.Sleep(500*time.Millisecond + rand.N(time.Second)) }

// arrange gives the address to raft's leader, or to a follower, and returns the leader. For a while after a cut a
// machine uses the member of another. It is then no such follower: that member's failure is like its own.
func (s *site) arrange(toLeader bool) (leader int) {
	until(func() bool {
		s.settle()
		all := []node.Status{s.status(0), s.status(1), s.status(2)}
		suits := func(st node.Status) bool { return (st.Leader == st.ID) == toLeader && (toLeader || st.ServedBy == "") }
		leader = slices.IndexFunc(all, func(st node.Status) bool { return st.Leader == st.ID })
		if leader >= 0 && suits(all[s.answer(time.Now(), -1).Machine]) {
			return true
		}
		if to := slices.IndexFunc(all, suits); to >= 0 {
			s.transfer(all[to].ID)
		}
		return false
	})
	return leader
}

func (s *site) cut(cut bool) func(int) { return func(i int) { check(s.Cut(i, cut)) } }

// answer returns the first answer to the client's own pings since then, of a machine other than not.
func (s *site) answer(since time.Time, not int) (first lan.Reply) {
	until(func() bool {
		for _, first = range s.watch.Since(since) {
			if first.Kind == lan.Ping && first.Machine != not {
				return true
			}
		}
		return false
	})
	return first
}

// commits returns the sum of the machines' generations of nftables, which grows by one with each commit.
func (s *site) commits() (sum uint32) {
	const headers = unix.SizeofNlMsghdr + 4 // the answer's first attribute follows, and is the generation
	request := make([]byte, headers)
	must(binary.Encode(request, binary.NativeEndian, unix.NlMsghdr{Len: headers, Type: unix.NFNL_SUBSYS_NFTABLES<<8 | unix.NFT_MSG_GETGEN, Flags: unix.NLM_F_REQUEST}))
	for _, m := range s.Machines {
		m.Do(func() {
			fd := must(unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_NETFILTER))
			defer unix.Close(fd)
			must(unix.Write(fd, request))
			answer := make([]byte, 256)
			must(unix.Read(fd, answer))
			sum += binary.BigEndian.Uint32(answer[headers+unix.SizeofNlAttr:])
		})
	}
	return sum
}

func until(is func() bool) {
	for end := time.Now().Add(10 * time.Minute); !is(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) {
			panic("not after ten minutes")
		}
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

// check ends the benchmark. Its processes and namespaces end with it, and its logs stay.
func check(err error) {
	if err != nil {
		panic(err)
	}
}
