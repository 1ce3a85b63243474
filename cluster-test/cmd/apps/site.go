package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/quorate/quorate/internal/listen"
)

// A site is three machines with Patroni and PostgreSQL, and a program that writes rows.
type site struct {
	dir     string
	first   int // port
	release func()
	boxes   [3]box
	*writer
}

// A box is Patroni and PostgreSQL in a PID namespace, so that they can end at once.
type box struct {
	cmd   *exec.Cmd
	stdin io.WriteCloser
}

// boxInit is the first process of a box. Each line of its input restarts Patroni. At the end of the input
// it exits, and the kernel kills all that is in the namespace.
const boxInit = `while :; do
  setpriv --reuid postgres --regid postgres --init-groups patroni "$0" </dev/null &
  read -r line || exit
  kill $!; wait $!
done`

// patroniFile has a TTL of 20 s, the least that Patroni takes. In synchronous mode it promotes only a
// standby that has all acknowledged rows, as long as its store keeps the promises of an etcd.
const patroniFile = `scope: demo
name: pg%[1]d
restapi: {listen: "%[2]s", connect_address: "%[2]s"}
etcd3: {%[6]s}
bootstrap:
  dcs:
    ttl: 20
    loop_wait: 5
    retry_timeout: 5
    synchronous_mode: true
    postgresql: {use_pg_rewind: true, parameters: {wal_log_hints: "on", shared_buffers: 16MB, dynamic_shared_memory_type: sysv}}
  initdb: [{encoding: UTF8}, data-checksums]
postgresql:
  listen: %[3]s
  connect_address: %[3]s
  data_dir: %[4]s/data
  bin_dir: %[5]s
  pgpass: %[4]s/pgpass
  parameters: {unix_socket_directories: %[4]s}
  pg_hba: ["local all all trust", "host all all 127.0.0.1/32 trust", "host replication all 127.0.0.1/32 trust"]
  authentication:
    superuser: {username: postgres, password: none}
    replication: {username: replica, password: none}
    rewind: {username: rewind, password: none}
`

// postgresDir is where the newest PostgreSQL is, or "".
func postgresDir() string {
	all, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb")
	if len(all) == 0 {
		return ""
	}
	return filepath.Dir(slices.Max(all))
}

// install gets Patroni and PostgreSQL from Debian, unless they are there.
func install(ctx context.Context) error {
	if os.Geteuid() != 0 {
		return errors.New("this needs root: it makes PID namespaces, and runs PostgreSQL as its user")
	}
	if _, err := output(ctx, "/usr/bin/python3", "-c", "import patroni, etcd, psycopg2"); err == nil && postgresDir() != "" {
		return nil
	}
	say("installing Patroni and PostgreSQL")
	if _, err := output(ctx, "apt-get", "update", "-q"); err != nil {
		return err
	}
	_, err := output(ctx, "env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "install", "-qy", "--no-install-recommends", "patroni", "postgresql", "python3-etcd", "python3-psycopg2")
	return err
}

// startSite returns a site that has a primary, and writes. etcd3 is that section of Patroni's file on machine i.
func (p programs) startSite(ctx context.Context, etcd3 func(i int) string) (s *site, err error) {
	s = &site{}
	if s.dir, err = os.MkdirTemp(p.dir, "site"); err != nil {
		return nil, err
	}
	if s.first, s.release, err = listen.ReservePorts(2 * len(s.boxes)); err != nil {
		return nil, err
	}
	if err = s.begin(ctx, etcd3); err != nil {
		s.close()
	}
	return s, err
}

func (s *site) begin(ctx context.Context, etcd3 func(i int) string) (err error) {
	if err := os.Chmod(s.dir, 0o755); err != nil {
		return err
	}
	for i := range s.boxes {
		if _, err := output(ctx, "install", "-d", "-o", "postgres", s.home(i)); err != nil {
			return err
		}
		if err := errors.Join(s.configure(i, etcd3(i)), s.start(i)); err != nil {
			return err
		}
	}
	if _, err := s.settle(ctx); err != nil {
		return err
	}
	if s.writer, err = startWriter(filepath.Join(s.dir, "writer.log"), s.sqlPort(0), s.sqlPort(1), s.sqlPort(2)); err != nil {
		return err
	}
	return s.awaitWrite(ctx, time.Now())
}

func (s *site) home(i int) string { return filepath.Join(s.dir, fmt.Sprint("pg", i)) }
func (s *site) file(i int) string { return s.home(i) + ".yaml" }
func (s *site) rest(i int) string { return fmt.Sprint("127.0.0.1:", s.first+2*i) }
func (s *site) sqlPort(i int) int { return s.first + 2*i + 1 }

func (s *site) configure(i int, etcd3 string) error {
	return os.WriteFile(s.file(i), fmt.Appendf(nil, patroniFile, i, s.rest(i), fmt.Sprint("127.0.0.1:", s.sqlPort(i)), s.home(i), postgresDir(), etcd3), 0o644)
}

// start switches box i on, unless it is.
func (s *site) start(i int) error {
	if s.boxes[i].cmd != nil {
		return nil
	}
	cmd := exec.Command("unshare", "--fork", "--pid", "--ipc", "--mount-proc", "--kill-child", "bash", "-c", boxInit, s.file(i))
	cmd.Dir = s.dir
	stdin, err := cmd.StdinPipe()
	if err == nil {
		err = startLogged(cmd, s.home(i)+".log")
	}
	if err == nil {
		s.boxes[i] = box{cmd, stdin}
	}
	return err
}

// kill ends Patroni and PostgreSQL of box i by SIGKILL.
func (s *site) kill(i int) {
	if b := s.boxes[i]; b.cmd != nil {
		b.stdin.Close()
		b.cmd.Wait()
		s.boxes[i] = box{}
	}
}

func (s *site) restartPatroni(i int) error {
	_, err := io.WriteString(s.boxes[i].stdin, "\n")
	return err
}

func (s *site) close() {
	if s.writer != nil {
		s.writer.stop()
	}
	for i := range s.boxes {
		s.kill(i)
	}
	s.release()
}

// ask reports whether Patroni on box i answers with 200, and reads the answer into v.
func (s *site) ask(i int, path string, v any) bool {
	client := http.Client{Timeout: 3 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Get("http://" + s.rest(i) + path)
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	return resp.StatusCode == http.StatusOK && json.NewDecoder(resp.Body).Decode(v) == nil
}

// settle waits for a primary from which both others stream, one of them synchronously, and returns it.
func (s *site) settle(ctx context.Context) (primary int, err error) {
	err = await(ctx, "a primary with two standbys", func() bool {
		for primary = range s.boxes {
			var own struct{ Replication []struct{ State string } }
			var all struct{ Members []struct{ Role string } }
			if s.ask(primary, "/primary", &own) && s.ask(primary, "/cluster", &all) {
				streaming := slices.DeleteFunc(own.Replication, func(r struct{ State string }) bool { return r.State != "streaming" })
				return len(streaming) == 2 && slices.ContainsFunc(all.Members, func(m struct{ Role string }) bool { return m.Role == "sync_standby" })
			}
		}
		return false
	})
	return primary, err
}
