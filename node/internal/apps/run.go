package apps

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/appwall"
	"github.com/quorate/quorate/internal/listen"
	"github.com/quorate/quorate/internal/majority"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/api"
	"github.com/quorate/quorate/node/internal/appport"
	"github.com/quorate/quorate/node/internal/diagnosis"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/node/internal/files"
	"github.com/quorate/quorate/node/internal/sockets"
	"github.com/quorate/quorate/recipes"
)

// Node is what Apps needs of the core.
type Node interface {
	Status() diagnosis.Status
	Machines() int
	Address(context.Context) (string, error)
	Member() *embed.Member
	Etcd() *clientv3.Client
	Probe(context.Context) error
	Settled(context.Context) error
	Healthy(context.Context) error
	API(streams api.Capacity) api.API
	Holds() *api.Holds
}

// Files are the node's own files, beside which those of an application lie.
type Files interface {
	Root() string
	Apart() bool
	App(name, dir string, space int64) *files.Keeper
}

// Apps are the applications of one node.
type Apps struct {
	*env.Env
	Node
	Files     Files
	Majority  majority.Source
	Add       func(*recipes.Client, *files.Keeper) // hands the client and the files of an application to the core
	ZooKeeper ServeZooKeeper                       // nil if the program has no such server

	gate    *appwall.Gate   // nil if nothing can be shut
	serving context.Context // ends with Stop
	end     context.CancelFunc
	work    sync.WaitGroup // the gate, the servers for ZooKeeper, and watchCerts

	all    []*app
	status func(etcdSocket string, problems []problem.Problem) any
}

// An app is one application with its sockets and port.
type app struct {
	Config
	n         *Apps
	sockets   sockets.Pair
	namespace *appwall.World
	callers   *recipes.Client // holds locks for HTTP callers
	files     *files.Keeper
	open      map[int]*appport.Port // its ports, by their numbers
	http      *api.Server           // nil before start
	started   time.Time
	own       *appport.TLS // nil unless its ports have certificates of their own

	problems atomic.Pointer[[]problem.Problem] // the last result of keep
	reported atomic.Pointer[[]problem.Problem] // by the server for ZooKeeper
	certs    atomic.Pointer[[]problem.Problem] // by watchCerts

	mu            sync.Mutex // prevents keep from running during stop
	stopped       bool
	control, etcd *listen.Socket
}

// New returns the applications of a node that has not started. status returns the answer to GET /v1/status
// for an application with that etcd socket and these problems.
func New(e *env.Env, n Node, all []Config, status func(etcdSocket string, problems []problem.Problem) any) *Apps {
	a := &Apps{Env: e, Node: n, status: status}
	a.serving, a.end = context.WithCancel(context.Background())
	for _, c := range all {
		a.all = append(a.all, &app{Config: c, n: a, open: map[int]*appport.Port{}})
	}
	return a
}

// Socket returns the path of an application's control socket.
func (n *Apps) Socket(name string) string { return socketOf(n.Sockets.Control, name) }

// Open opens the sockets and ports of all applications. If it fails, it leaves none of them open.
func (n *Apps) Open() error {
	n.startGate()
	if len(n.all) > 0 { // otherwise a directory of that name may be the program's own
		n.removeFormer()
	}
	for _, s := range n.all {
		if err := s.start(); err != nil {
			for _, s := range n.all {
				if s.callers != nil {
					s.callers.Close(wait.CanceledContext())
				}
			}
			n.Stop()
			return err
		}
	}
	for _, s := range n.all {
		n.Add(s.callers, s.files)
		if s.own != nil {
			n.work.Go(func() { s.watchCerts(n.serving) })
		}
	}
	n.keep() // this opens the ports
	return nil
}

func (s *app) start() (err error) {
	n := s.n
	s.started = time.Now()
	s.http = api.NewServer(n.Log, 10*time.Minute) // etcd clients pool their connections, and do not repeat a write on a closed one
	if s.sockets, err = sockets.Locate(n.Socket(s.Name)); err != nil {
		return err
	}
	if err := s.share(&s.sockets); err != nil {
		return err
	}
	cfg := appwall.Config{
		Name: s.Name, Quota: s.quota(), Store: n.Etcd().ActiveConnection(), Log: n.Log,
		NodeID: n.ID(), NodeName: n.Config().Name, MemberID: s.memberID, SocketURL: (&url.URL{Scheme: "unix", Path: s.sockets.Etcd}).String(),
		Gate: n.gate, TokenKeys: n.tokenKeys(), Scratch: n.Dir.Scratch, KeepFree: 2 * diagnosis.MinFreeBytes,
		Moving: s.Moving, MaxRequest: s.MaxRequest, MaxTxnOps: s.MaxTxnOps, Refused: func(from string, why error) { s.open[s.Port].RecordRefusal(from, why) },
		CountOften: s.ZooKeeper != 0, // that server paces its writes by how soon the quota forgets them
	}
	if s.Port != 0 {
		cfg.PortURLs, cfg.Public, cfg.Guard = s.urls, s.public(), s.guard()
	}
	if cfg.Password, err = s.password(); err != nil {
		return err
	}
	if s.namespace, err = appwall.New(cfg); err != nil {
		return err
	}
	if s.files, err = s.openFiles(); err != nil {
		return err
	}
	s.callers, err = recipes.New(s.namespace.Client(), recipes.Options{
		TTL: max(n.Config().TTL, env.CallersTTL), Owner: n.Config().Name, CurrentNode: n.ID, Machines: n.Machines, Majority: n.Majority, Logger: n.Log.With("app", s.Name), Files: s.files,
		TracerProvider: n.Config().TracerProvider, Address: n.Address,
	})
	if err != nil {
		return fmt.Errorf("start recipes for application %s: %w", s.Name, err)
	}
	for _, at := range []struct {
		path string
		kept **listen.Socket
	}{{s.sockets.Etcd, &s.etcd}, {s.sockets.Control, &s.control}} {
		l, err := s.listen(at.path)
		if err != nil {
			return err
		}
		*at.kept = listen.NewSocket(l)
	}
	local := s.routes(false)
	s.namespace.Serve(s.limited(s.etcd))
	s.http.Serve(s.limited(s.control), local)
	if s.Port != 0 {
		err = s.startPort(local)
	}
	if s.ZooKeeper != 0 && err == nil {
		err = s.startZooKeeper()
	}
	return err
}

func (s *app) memberID() uint64 {
	if m := s.n.Member(); m != nil {
		return m.Status().ID
	}
	return 0
}

func (s *app) limited(l net.Listener) net.Listener {
	return s.http.Limited(l, "a socket of an application is temporarily not accepting connections")
}

// listen opens a socket in the application's directory. The group may enter that directory but not write
// to it, so the group cannot put a socket of its own there. All users get search permission on the two
// directories above it.
func (s *app) listen(path string) (net.Listener, error) {
	dir := filepath.Dir(path)
	all := filepath.Dir(dir)
	failed := func(err error) error {
		return sockets.Refuse("the directory "+dir+" for the sockets of application "+s.Name+" cannot be created", err.Error(),
			"let the node's user own "+filepath.Dir(all)+", or set Socket (--socket) elsewhere", errors.Join(sockets.ErrUnusable, err))
	}
	for _, d := range []string{all, dir} {
		if err := os.Mkdir(d, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
			return nil, failed(err)
		}
	}
	if s.Group != "" {
		if err := os.Chown(dir, -1, s.sockets.GID); err != nil {
			return nil, sockets.Refuse("the sockets of application "+s.Name+" cannot be given to the group "+s.Group, err.Error(),
				"run the node as a member of that group; under systemd: systemctl edit peer, with SupplementaryGroups="+s.Group+" and PrivateUsers=no below [Service]", errors.Join(sockets.ErrUnusable, err))
		}
		if err := errors.Join(letPass(all), letPass(filepath.Dir(all))); err != nil {
			return nil, failed(err)
		}
	}
	if err := os.Chmod(dir, s.sockets.DirMode); err != nil { // this also removes group access that an earlier start gave
		return nil, failed(err)
	}
	return s.sockets.Open(path)
}

// letPass gives all users search permission on a directory, but no permission to list it.
func letPass(dir string) error {
	const pass = 0o011
	fi, err := os.Stat(dir)
	if err != nil || fi.Mode()&pass == pass {
		return err
	}
	return os.Chmod(dir, fi.Mode()|pass)
}

// Keep calls keep each second, until ctx ends.
func (n *Apps) Keep(ctx context.Context) {
	for opened := n.gate.Opened(); len(n.all) > 0; n.keep() {
		select {
		case <-ctx.Done():
			return
		case <-opened: // clients wait for the ports
			opened = nil
		case <-time.After(time.Second):
		}
	}
}

// keep retries the ports that could not be opened, and reopens the sockets that were removed.
func (n *Apps) keep() {
	for _, s := range n.all {
		s.problems.Store(new(s.keep()))
	}
}

// Problems returns the problems that remained after the last keep, and those of the certificates.
func (n *Apps) Problems() (all []problem.Problem) {
	for _, s := range n.all {
		all = append(all, s.ownProblems()...)
		if certs := s.certs.Load(); certs != nil { // they name paths, so the application's own socket lacks them
			all = append(all, *certs...)
		}
	}
	return all
}

func (s *app) ownProblems() []problem.Problem {
	if own := s.problems.Load(); own != nil {
		return *own
	}
	return nil
}

func (s *app) keep() (problems []problem.Problem) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stopped {
		return nil
	}
	for _, l := range []*listen.Socket{s.etcd, s.control} {
		if l.Found() {
			continue
		}
		path := l.Addr().String()
		again, err := s.listen(path)
		if err != nil {
			problems = append(problems, *sockets.Gone(path, err))
			break
		}
		l.Exchange(again)
		s.n.NoteReopened(path)
	}
	waits := cmp.Or(s.lacksImport(), s.waits())
	for _, p := range []*problem.Problem{waits, s.differs(), s.refuses()} {
		if p != nil {
			problems = append(problems, *p)
		}
	}
	if reported := s.reported.Load(); reported != nil && waits == nil {
		problems = append(problems, *reported...)
	}
	for _, port := range s.ports() {
		if waits != nil {
			s.open[port].Suspend()
		} else if err := s.open[port].Open(); err != nil {
			problems = append(problems, problem.Problem{Code: "app-port", What: "the port of application " + s.Name + " cannot be opened", Why: err.Error(),
				Do: "see which program uses the port with ss -ltnp sport = :" + strconv.Itoa(port) + ", and stop that program, or change the port or its address in apps; the node retries each second"})
		}
	}
	switch s.namespace.Shortage() {
	case appwall.OverQuota:
		problems = append(problems, problem.Problem{Code: "app-quota", What: "writes of application " + s.Name + " are rejected",
			Why: fmt.Sprintf("it has reached its quota of %d KiB; overwritten and deleted data still counts for up to a minute", s.quota()>>10),
			Do:  "delete some of its keys, drain its queues or purge its topics; or raise its quota in apps and restart the node; peer app ls shows what it stores"})
	case appwall.StoreFull:
		problems = append(problems, problem.Problem{Code: "app-space", What: "writes of application " + s.Name + " are rejected",
			Why: "three quarters of the database are in use, and the rest is reserved for the cluster itself",
			Do:  "delete what is not needed, or raise database on all nodes; peer app ls shows what the applications store"})
	}
	return problems
}

// removeFormer removes the empty directories of applications that are no longer configured. The commands take such
// a directory for a sign that the node serves the application.
func (n *Apps) removeFormer() {
	all := filepath.Join(filepath.Dir(n.Sockets.Control), Dir)
	found, _ := os.ReadDir(all)
	for _, d := range found {
		configured := slices.ContainsFunc(n.all, func(s *app) bool { return s.Name == d.Name() })
		if d.IsDir() && !configured {
			os.Remove(filepath.Join(all, d.Name()))
		}
	}
}

// Stop closes the sockets and ports of all applications. Leases that applications took themselves stay:
// their programs keep running, and renew the leases at another node or after a restart.
func (n *Apps) Stop() {
	n.end()
	n.work.Wait()
	var stopped sync.WaitGroup
	for _, s := range n.all {
		stopped.Go(s.stop)
	}
	stopped.Wait()
}

// stop undoes start, even a start that failed halfway. The directory of the sockets stays: a container that has
// mounted it would not see a new one.
func (s *app) stop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopped = true
	if s.http == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	s.http.Stop()
	for _, port := range s.open {
		port.Close()
	}
	s.files.Close(ctx)
	if s.namespace != nil {
		s.namespace.Close()
	}
	for _, l := range []*listen.Socket{s.etcd, s.control} {
		if l != nil {
			l.Close()
		}
	}
}
