//go:build linux

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/rpc"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/node"
)

const (
	quorateLibrary = "quorate"
	riverLibrary   = "river"
	asynqLibrary   = "asynq"

	patience = 4 * time.Minute // asynq needs up to two minutes to recover a job
	nobody   = 65534           // the user that runs PostgreSQL, which refuses root
)

// A setup is a library with its store.
type setup struct {
	name      string
	library   string
	processes int      // of the application
	standby   bool     // PostgreSQL has a synchronous one
	redisArgs []string // beside its defaults
}

// Each of these syncs a job to the disk before it confirms the enqueue, except for asynqDefault.
var (
	oneNode      = setup{name: "one node", library: quorateLibrary, processes: 1}
	threeNodes   = setup{name: "three nodes", library: quorateLibrary, processes: 3}
	riverAlone   = setup{name: "River", library: riverLibrary, processes: 3}
	riverStandby = setup{name: "River with a standby", library: riverLibrary, processes: 3, standby: true}
	asynqDefault = setup{name: "asynq with snapshots", library: asynqLibrary, processes: 3}
	asynqSynced  = setup{name: "asynq with syncs", library: asynqLibrary, processes: 3,
		redisArgs: []string{"--appendonly", "yes", "--appendfsync", "always", "--save", ""}}
)

// A system is a running setup.
type system struct {
	setup
	ctx context.Context // kills all processes

	dir     string
	log     *os.File // of all processes
	port    int      // the first of nine
	release func()   // the ports

	servers  []*exec.Cmd
	workers  []*process
	leader   int      // index of the raft leader's process; otherwise 0
	producer *process // of single callers; a follower if there is one
}

// A process is a child that runs serveWorker.
type process struct {
	*exec.Cmd
	client *rpc.Client
}

func (s *system) start() (err error) {
	if s.dir, err = os.MkdirTemp("", "jobs"); err != nil {
		return err
	}
	if s.log, err = os.Create(filepath.Join(s.dir, "log")); err != nil {
		return err
	}
	addrs, release, err := rig.Loopback(rig.Voters)
	if err != nil {
		return err
	}
	s.port, s.release = int(addrs[0].Port()), release
	switch s.library {
	case riverLibrary:
		err = s.startPostgres()
	case asynqLibrary:
		err = s.startRedis()
	}
	if err != nil {
		return err
	}
	secret := node.NewSecret()
	for i := range s.processes {
		c := workerConfig{Library: s.library, Index: i, Port: s.port, Dir: filepath.Join(s.dir, strconv.Itoa(i))}
		if s.processes > 1 {
			c.Join, c.Secret = rig.Join(addrs), secret
		}
		if err := s.startWorker(c); err != nil {
			return err
		}
	}
	for i, w := range s.workers {
		r, err := w.call("Leads", Request{})
		if err != nil {
			return err
		}
		if r.Leads {
			s.leader = i
		}
	}
	s.producer = s.workers[(s.leader+1)%len(s.workers)]
	return nil
}

func (s *system) command(path string, args ...string) *exec.Cmd {
	c := exec.CommandContext(s.ctx, path, args...)
	c.Dir, c.Stderr = s.dir, s.log
	c.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return c
}

func (s *system) startServer(c *exec.Cmd) error {
	c.Stdout = s.log
	if err := c.Start(); err != nil {
		return err
	}
	s.servers = append(s.servers, c)
	return nil
}

// postgresCommand runs a program of the newest PostgreSQL. Debian has none of the server's in the path.
func (s *system) postgresCommand(program string, args ...string) *exec.Cmd {
	if found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/" + program); len(found) > 0 {
		program = slices.Max(found)
	}
	c := s.command(program, args...)
	c.Cancel = func() error { return c.Process.Signal(syscall.SIGQUIT) } // a server ends its children, and frees its shared memory
	if os.Geteuid() == 0 {
		c.SysProcAttr.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
	}
	return c
}

func (s *system) startPostgres() error {
	if os.Geteuid() == 0 {
		if err := os.Chown(s.dir, nobody, nobody); err != nil {
			return err
		}
	}
	if err := s.postgresCommand("initdb", "-D", "primary", "-U", "jobs", "-A", "trust", "--no-locale", "-E", "UTF8", "--no-sync").Run(); err != nil {
		return fmt.Errorf("run initdb of the package postgresql: %w", err)
	}
	if !s.standby {
		return s.startPostgresServer("primary", s.port)
	}
	if err := s.startPostgresServer("primary", s.port, "--synchronous_standby_names=*"); err != nil {
		return err
	}
	backup := s.postgresCommand("pg_basebackup", "-h", "127.0.0.1", "-p", strconv.Itoa(s.port), "-U", "jobs", "-D", "standby", "-R", "-c", "fast", "--no-sync")
	if err := backup.Run(); err != nil {
		return fmt.Errorf("run pg_basebackup: %w", err)
	}
	if err := s.startPostgresServer("standby", s.port+1); err != nil {
		return err
	}
	return s.awaitQuery(s.port, "SELECT sync_state = 'sync' FROM pg_stat_replication")
}

// startPostgresServer gives the server so much memory and WAL that no checkpoint falls into a turn.
func (s *system) startPostgresServer(dir string, port int, more ...string) error {
	args := []string{"-D", dir, "-p", strconv.Itoa(port), "-h", "127.0.0.1", "-k", "",
		"--fsync=on", "--synchronous_commit=on", "--shared_buffers=1GB", "--max_wal_size=8GB", "--checkpoint_timeout=30min", "--jit=off"}
	if err := s.startServer(s.postgresCommand("postgres", append(args, more...)...)); err != nil {
		return err
	}
	return s.awaitQuery(port, "SELECT true")
}

func (s *system) awaitQuery(port int, query string) error {
	return s.await(query, func() (bool, error) {
		out, _ := s.postgresCommand("psql", "-X", "-h", "127.0.0.1", "-p", strconv.Itoa(port), "-U", "jobs", "-Atc", query, "postgres").Output()
		return string(out) == "t\n", nil // it fails while the server starts
	})
}

func (s *system) startRedis() error {
	port := strconv.Itoa(s.port)
	if err := s.startServer(s.command("redis-server", append([]string{"--port", port, "--bind", "127.0.0.1"}, s.redisArgs...)...)); err != nil {
		return fmt.Errorf("run the package redis-server: %w", err)
	}
	return s.await("Redis", func() (bool, error) {
		out, _ := s.command("redis-cli", "-h", "127.0.0.1", "-p", port, "ping").Output()
		return string(out) == "PONG\n", nil
	})
}

func (s *system) startWorker(config workerConfig) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	text, _ := json.Marshal(config) // strings and numbers cannot fail
	c := s.command(self, workerArg, string(text))
	in, inErr := c.StdinPipe()
	out, outErr := c.StdoutPipe()
	if err := errors.Join(inErr, outErr); err != nil {
		return err
	}
	if err := c.Start(); err != nil {
		return err
	}
	s.workers = append(s.workers, &process{c, rpc.NewClient(pipes{out, in})})
	return nil
}

func (p *process) call(method string, r Request) (reply Reply, err error) {
	err = p.client.Call("Worker."+method, r, &reply)
	return reply, err
}

func (p *process) kill() {
	p.Process.Kill()
	p.Wait()
}

// callAll calls all processes at once. They share the callers, and the result counts the jobs of all.
func (s *system) callAll(method string, r Request) (sum Reply, err error) {
	var mu sync.Mutex
	err = rig.All(s.workers, func(w *process) error {
		own := r
		own.Callers = (r.Callers + slices.Index(s.workers, w)) / len(s.workers)
		reply, err := w.call(method, own)
		mu.Lock()
		defer mu.Unlock()
		sum.Jobs += reply.Jobs
		return err
	})
	return sum, err
}

func (s *system) await(what string, done func() (bool, error)) error {
	for end := time.Now().Add(patience); time.Now().Before(end) && s.ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
		if ok, err := done(); ok || err != nil {
			return err
		}
	}
	return errors.Join(fmt.Errorf("gave up waiting for %s", what), s.ctx.Err())
}

// explain adds the system's name and the end of its log to an error.
func (s *system) explain(err error) error {
	if err == nil {
		return nil
	}
	text, _ := os.ReadFile(filepath.Join(s.dir, "log"))
	return fmt.Errorf("%s: %w\n%s", s.name, err, text[max(len(text)-2000, 0):])
}

// close ends all processes, and removes their data.
func (s *system) close() {
	for _, w := range s.workers {
		w.kill()
	}
	for _, c := range s.servers {
		c.Cancel()
		c.Wait()
	}
	if s.release != nil {
		s.release()
	}
	s.log.Close()
	os.RemoveAll(s.dir)
}
