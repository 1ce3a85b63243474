package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/embed/appwall"
	"github.com/quorate/quorate/internal/listen"
	"github.com/quorate/quorate/node/internal/appport"
	"github.com/quorate/quorate/node/internal/files"
	"github.com/quorate/quorate/recipes"
)

// apps are the applications of a running node. Start writes the list.
type apps []*servedApp

// A servedApp is one application with its sockets and port.
type servedApp struct {
	App
	n       *Node
	sockets sockets
	world   *appwall.World
	callers *recipes.Client // holds locks for HTTP callers, as Node.callers does
	files   *files.Keeper
	port    *appport.Port // nil without one

	ctx      context.Context // the parent context of all HTTP requests
	cancel   context.CancelFunc
	servers  []*http.Server
	serving  sync.WaitGroup
	problems atomic.Pointer[[]Problem] // the last result of keep

	mu            sync.Mutex // prevents keep from running during stop
	control, etcd *listen.Socket
}

// startApps opens the sockets and ports of all applications. If it fails, it leaves none of them open.
func (n *Node) startApps() error {
	var all apps
	for _, a := range n.cfg.Apps {
		s := &servedApp{App: a, n: n}
		s.ctx, s.cancel = context.WithCancel(context.Background())
		all = append(all, s)
		if err := s.start(); err != nil {
			ended, cancel := context.WithCancel(context.Background())
			cancel()
			all.close(ended)
			return err
		}
	}
	n.apps = all
	if problems := all.keep(); len(problems) > 0 { // keep opens the ports
		n.missingFiles.Store(&problems)
	}
	return nil
}

func (s *servedApp) start() (err error) {
	n := s.n
	if s.sockets, err = n.sockets.planApp(s.App); err != nil {
		return err
	}
	cfg := appwall.Config{
		Name: s.Name, Quota: s.quota(), Store: n.Etcd().ActiveConnection(), Log: n.log,
		NodeID: n.id(), NodeName: n.cfg.Name, SocketURL: (&url.URL{Scheme: "unix", Path: s.sockets.etcd}).String(),
	}
	if s.Port != 0 {
		cfg.PortURL = s.url
	}
	if s.world, err = appwall.New(cfg); err != nil {
		return err
	}
	if s.files, err = s.openFiles(); err != nil {
		return err
	}
	s.callers, err = recipes.New(s.world.Client(), recipes.Options{
		TTL: max(n.cfg.TTL, callersTTL), Owner: n.cfg.Name, CurrentNode: n.id, Machines: n.machines, Logger: n.log.With("app", s.Name), Files: s.files,
	})
	if err != nil {
		return fmt.Errorf("start recipes for application %s: %w", s.Name, err)
	}
	for _, at := range []struct {
		path string
		kept **listen.Socket
	}{{s.sockets.etcd, &s.etcd}, {s.sockets.control, &s.control}} {
		l, err := s.listen(at.path)
		if err != nil {
			return err
		}
		*at.kept = listen.NewSocket(l)
	}
	local := s.routes(false)
	s.world.Serve(s.limited(s.etcd))
	s.serve(s.limited(s.control), local)
	if s.Port == 0 {
		return nil
	}
	return s.startPort(local)
}

func (s *servedApp) limited(l net.Listener) net.Listener {
	return listen.Limit(listen.Steady{Listener: l, Log: s.n.log, Says: "nobody can use a socket of an application for the moment"}, maxControlConns, s.ctx.Done())
}

func (s *servedApp) serve(l net.Listener, h http.Handler) {
	server := &http.Server{
		Handler: h, MaxHeaderBytes: maxHeaderBytes, ReadHeaderTimeout: readTimeout, ReadTimeout: readTimeout,
		IdleTimeout: 10 * time.Minute, // etcd clients pool their connections, and do not repeat a write on a closed one
		BaseContext: func(net.Listener) context.Context { return s.ctx }, ConnContext: withCaller,
		ErrorLog: slog.NewLogLogger(s.n.log.Handler(), slog.LevelDebug),
	}
	s.servers = append(s.servers, server)
	s.serving.Go(func() { server.Serve(l) })
}

// listen opens a socket in the application's directory. The group may enter that directory but not write
// to it, so the group cannot put a socket of its own there. All users get search permission on the two
// directories above it.
func (s *servedApp) listen(path string) (net.Listener, error) {
	dir := filepath.Dir(path)
	all := filepath.Dir(dir)
	failed := func(err error) error {
		return socketProblem("the directory "+dir+" for the sockets of application "+s.Name+" cannot be made", err.Error(),
			"let the node's user own "+filepath.Dir(all)+", or set Socket (--socket) elsewhere", errors.Join(ErrSocket, err))
	}
	for _, d := range []string{all, dir} {
		if err := os.Mkdir(d, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
			return nil, failed(err)
		}
	}
	if s.Group != "" {
		if err := os.Chown(dir, -1, s.sockets.gid); err != nil {
			return nil, socketProblem("the sockets of application "+s.Name+" cannot be given to the group "+s.Group, err.Error(),
				"run the node as a member of that group; under systemd: systemctl edit peer, with SupplementaryGroups="+s.Group+" and PrivateUsers=no below [Service]", errors.Join(ErrSocket, err))
		}
		if err := errors.Join(letPass(all), letPass(filepath.Dir(all))); err != nil {
			return nil, failed(err)
		}
	}
	if err := os.Chmod(dir, s.sockets.dirMode); err != nil { // this also removes group access that an earlier start gave
		return nil, failed(err)
	}
	return s.sockets.open(path)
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

// keep retries the ports that could not be opened, and reopens the sockets that were removed. It
// returns the remaining problems.
func (all apps) keep() (problems []Problem) {
	for _, s := range all {
		own := s.keep()
		s.problems.Store(&own)
		problems = append(problems, own...)
	}
	return problems
}

func (s *servedApp) keep() (problems []Problem) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx.Err() != nil {
		return nil
	}
	for _, l := range []*listen.Socket{s.etcd, s.control} {
		if l.Found() {
			continue
		}
		path := l.Addr().String()
		again, err := s.listen(path)
		if err != nil {
			problems = append(problems, *socketGone(path, err))
			break
		}
		l.Exchange(again)
		s.n.tellReopened(path)
	}
	if s.port != nil {
		if err := s.port.Open(); err != nil {
			problems = append(problems, Problem{Code: "app-port", What: "the port of application " + s.Name + " cannot be opened", Why: err.Error(),
				Do: "see which program uses the port with ss -ltnp sport = :" + strconv.Itoa(s.Port) + ", and stop that program, or change the port or its address in apps; the node tries again each second"})
		}
	}
	switch s.world.Shortage() {
	case appwall.OverQuota:
		problems = append(problems, Problem{Code: "app-quota", What: "writes of application " + s.Name + " are refused",
			Why: fmt.Sprintf("it has reached its quota of %d KiB; overwritten and deleted data still counts for up to a minute", s.quota()>>10),
			Do:  "delete some of its keys, or raise its quota in apps and restart the node; peer app ls shows what it stores"})
	case appwall.StoreFull:
		problems = append(problems, Problem{Code: "app-space", What: "writes of application " + s.Name + " are refused",
			Why: "three quarters of the database are in use, and the rest is kept for the cluster itself",
			Do:  "delete what is not needed; peer app ls shows what the applications store"})
	}
	return problems
}

// together calls do concurrently for each application's client and for each client in others.
func (all apps) together(others []*recipes.Client, do func(*recipes.Client) error) error {
	clients := others
	for _, s := range all {
		if s.callers != nil {
			clients = append(clients, s.callers)
		}
	}
	errs := make([]error, len(clients))
	var done sync.WaitGroup
	for i, c := range clients {
		done.Go(func() { errs[i] = do(c) })
	}
	done.Wait()
	return errors.Join(errs...)
}

// rest releases what HTTP callers hold, in all applications and in the clients in others.
func (all apps) rest(ctx context.Context, others ...*recipes.Client) error {
	return all.together(others, func(c *recipes.Client) error { return c.Rest(ctx) })
}

func (all apps) resume() {
	for _, s := range all {
		s.callers.Resume()
	}
}

// close releases what HTTP callers hold, in all applications and in the clients in others. Then it
// closes the applications' sockets and ports. Leases that applications took themselves stay: their
// programs keep running, and renew the leases at another node or after a restart.
func (all apps) close(ctx context.Context, others ...*recipes.Client) error {
	err := all.together(others, func(c *recipes.Client) error { return c.Close(ctx) })
	var stopped sync.WaitGroup
	for _, s := range all {
		stopped.Go(s.stop)
	}
	stopped.Wait()
	if len(all) > 0 {
		os.Remove(filepath.Join(filepath.Dir(all[0].n.sockets.control), appsDir)) // this removes only an empty directory
	}
	return err
}

// stop undoes start, even a start that failed halfway.
func (s *servedApp) stop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cancel() // this ends the open streams
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	for _, server := range s.servers {
		if server.Shutdown(ctx) != nil {
			server.Close()
		}
	}
	s.serving.Wait()
	if s.port != nil {
		s.port.Close()
	}
	s.files.Close(ctx)
	if s.world != nil {
		s.world.Close()
	}
	for _, l := range []*listen.Socket{s.etcd, s.control} {
		if l != nil {
			l.Close()
		}
	}
	if s.etcd != nil {
		os.Remove(filepath.Dir(s.sockets.etcd)) // this removes only an empty directory
	}
}
