package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/quorate/quorate/cluster-test/bench/figure"
)

// ownCA makes a CA, a certificate for servers on loopback and one for clients, as guides for etcd do.
const ownCA = `set -e; cd "$0"
openssl req -x509 -newkey rsa:2048 -nodes -keyout ca.key -out ca.pem -subj "/CN=etcd CA" -days 2
for name in server client; do
  openssl req -new -newkey rsa:2048 -nodes -keyout $name.key -subj /CN=$name |
    openssl x509 -req -CA ca.pem -CAkey ca.key -days 2 -extfile <(echo subjectAltName=IP:127.0.0.1) -out $name.pem
done`

const movedMiB = 100

// A trio is three ports for clients, which first a stock etcd serves, then nodes, then a stock etcd again.
type trio struct {
	programs
	*store
	ssl string
}

func (s *store) urls() string {
	var all []string
	for i := range s.running {
		all = append(all, "https://"+s.address(i, 0))
	}
	return strings.Join(all, ",")
}

// founding returns the flags that say who member i of a stock etcd is, and where its data is.
func (t trio) founding(i int, generation string) []string {
	var all []string
	for i := range t.running {
		all = append(all, fmt.Sprintf("box%d=http://%s", i, t.address(i, 1)))
	}
	return []string{"--name", fmt.Sprint("box", i), "--data-dir", filepath.Join(t.store.dir, fmt.Sprint(generation, i)),
		"--initial-advertise-peer-urls", "http://" + t.address(i, 1), "--initial-cluster", strings.Join(all, ",")}
}

func (t trio) startStock(generation string) error {
	t.commands = nil
	for i := range t.running {
		t.commands = append(t.commands, slices.Concat([]string{t.etcd}, t.founding(i, generation), []string{"--listen-peer-urls", "http://" + t.address(i, 1),
			"--listen-client-urls", "https://" + t.address(i, 0), "--advertise-client-urls", "https://" + t.address(i, 0), "--client-cert-auth",
			"--trusted-ca-file", filepath.Join(t.ssl, "ca.pem"), "--cert-file", filepath.Join(t.ssl, "server.pem"), "--key-file", filepath.Join(t.ssl, "server.key")}))
	}
	return t.startAll()
}

// configure lets peer ask each running member, and adds what three nodes on one host need.
func (t trio) configure(ctx context.Context) (nodes [][]string, err error) {
	secret, err := output(ctx, t.peer, "secret", "new")
	if err != nil {
		return nil, err
	}
	file := func(name string, i int) string { return filepath.Join(t.store.dir, fmt.Sprint(name, i)) }
	if err := os.WriteFile(file("secret", 0), []byte(secret), 0o600); err != nil {
		return nil, err
	}
	join := strings.Join([]string{t.address(0, clientPorts), t.address(1, clientPorts), t.address(2, clientPorts)}, ",")
	for i, member := range t.running {
		text, err := output(ctx, t.peer, "config", "from-etcd", "--app", "k8s", "--pid", fmt.Sprint(member.Process.Pid))
		if err != nil {
			return nil, err
		}
		text += fmt.Sprintf("data_dir: %s\nsocket: %s\nsecret_file: %s\n", file("node", i), t.socket(i), file("secret", 0))
		if err := os.WriteFile(file("yaml", i), []byte(text), 0o600); err != nil {
			return nil, err
		}
		nodes = append(nodes, []string{t.peer, "run", "--config", file("yaml", i), "--join", join, "--base-port", fmt.Sprint(t.port(i, clientPorts))})
	}
	return nodes, nil
}

// stop ends a process as a service manager does.
func (t trio) stop(i int) {
	cmd := t.running[i]
	cmd.Process.Signal(syscall.SIGTERM)
	defer time.AfterFunc(90*time.Second, func() { cmd.Process.Kill() }).Stop()
	cmd.Wait()
	t.running[i] = nil
}

func (t trio) dial(ctx context.Context) (*clientv3.Client, error) {
	ca, err := os.ReadFile(filepath.Join(t.ssl, "ca.pem"))
	pair, perr := tls.LoadX509KeyPair(filepath.Join(t.ssl, "client.pem"), filepath.Join(t.ssl, "client.key"))
	if err := errors.Join(err, perr); err != nil {
		return nil, err
	}
	secure := &tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{pair}}
	secure.RootCAs.AppendCertsFromPEM(ca)
	return clientv3.New(clientv3.Config{Context: ctx, Endpoints: strings.Split(t.urls(), ","), TLS: secure, Logger: zap.NewNop()})
}

// there replaces the stock etcd by nodes, with the three commands of the manual. It returns when the last member
// had stopped.
func (t trio) there(ctx context.Context, c *clientv3.Client) (stopped time.Time, err error) {
	nodes, err := t.configure(ctx)
	if err != nil {
		return stopped, err
	}
	leader := slices.IndexFunc(c.Endpoints(), func(url string) bool {
		s, err := c.Status(ctx, url)
		return err == nil && s.Leader == s.Header.MemberId
	})
	if leader < 0 {
		return stopped, errors.New("the stock etcd has no leader")
	}
	for i := range t.running {
		t.stop((leader + 1 + i) % len(t.running))
	}
	stopped = time.Now()
	said, err := output(ctx, t.peer, "app", "import", "k8s", filepath.Join(t.store.dir, fmt.Sprint("old", leader)), "--config", nodes[leader][3])
	if err != nil {
		return stopped, err
	}
	say("after %v: %s", time.Since(stopped).Round(time.Millisecond), strings.TrimSpace(said))
	t.commands = nodes
	return stopped, t.startAll()
}

// back replaces the nodes by a stock etcd, from a snapshot of the application.
func (t trio) back(ctx context.Context) error {
	file := filepath.Join(t.store.dir, "back.db")
	if _, err := output(ctx, t.etcdctl, "--endpoints", "https://"+t.address(0, 0), "--cacert", filepath.Join(t.ssl, "ca.pem"), "--cert", filepath.Join(t.ssl, "client.pem"),
		"--key", filepath.Join(t.ssl, "client.key"), "snapshot", "save", file); err != nil {
		return err
	}
	for i := range t.running {
		t.stop(i)
	}
	for i := range t.running { // the apiserver has seen revisions after the snapshot
		if _, err := output(ctx, t.etcdutl, append([]string{"snapshot", "restore", file, "--bump-revision", "1000000000", "--mark-compacted"}, t.founding(i, "back")...)...); err != nil {
			return err
		}
	}
	return t.startStock("back")
}

// A creator creates objects one after the other, and remembers those that were acknowledged.
type creator struct {
	mu   sync.Mutex
	made []object
	last time.Time // when the last of them was asked for
}

func (w *creator) run(ctx context.Context, a *apiserver) {
	for sleep(ctx, 20*time.Millisecond) == nil {
		bound, cancel := context.WithTimeout(ctx, time.Second)
		began := time.Now()
		o, err := a.create(bound)
		cancel()
		if err == nil {
			w.mu.Lock()
			w.made, w.last = append(w.made, o), began
			w.mu.Unlock()
		}
	}
}

// passes waits for a write that was asked for after that time.
func (w *creator) passes(ctx context.Context, at time.Time) error {
	return await(ctx, "kube-apiserver takes a write", func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		return w.last.After(at)
	})
}

// check looks whether the store has each object that was acknowledged, and whether their versions only grew.
func (w *creator) check(ctx context.Context, c *clientv3.Client) error {
	all, err := c.Get(ctx, "/registry/configmaps/default/", clientv3.WithPrefix())
	if err != nil {
		return err
	}
	stored := map[string]int64{}
	for _, kv := range all.Kvs {
		stored[filepath.Base(string(kv.Key))] = kv.ModRevision
	}
	for i, o := range w.made {
		if stored[o.Metadata.Name] != o.version() || (i > 0 && o.version() <= w.made[i-1].version()) {
			return fmt.Errorf("%w: object %d of %d, %+v, is stored at revision %d", errBroken, i, len(w.made), o.Metadata, stored[o.Metadata.Name])
		}
	}
	return nil
}

// kubernetes moves a running kube-apiserver from a stock etcd to nodes, compares the two, and moves it back.
func (p programs) kubernetes(ctx context.Context, compare bool) (rows []figure.Row, err error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Minute)
	defer cancel()
	t := trio{programs: p, ssl: p.dir}
	if _, err := output(ctx, "bash", "-c", ownCA, t.ssl); err != nil {
		return nil, err
	}
	if t.store, err = p.newStore(3); err != nil {
		return nil, err
	}
	defer t.close()
	if err := t.startStock("old"); err != nil {
		return nil, err
	}
	c, err := t.dial(ctx)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	say("a stock etcd gets %d MiB, and kube-apiserver", movedMiB)
	if err := errors.Join(await(ctx, "the stock etcd answers", func() bool { _, err := c.Get(ctx, "k"); return err == nil }), fill(ctx, c, 0, movedMiB)); err != nil {
		return nil, err
	}
	a, err := p.startAPIServer(ctx, t.store, t.ssl)
	if err != nil {
		return nil, err
	}
	defer a.close()
	first, err := a.create(ctx)
	if err != nil {
		return nil, err
	}
	if err := a.do(ctx, "POST", "/api/v1/namespaces/default/events", map[string]any{"metadata": map[string]string{"name": "e"},
		"involvedObject": map[string]string{"kind": "Pod", "namespace": "default", "name": "p"}}, nil); err != nil {
		return nil, err
	}
	watching, unwatch := context.WithCancel(ctx)
	defer unwatch()
	watch, err := a.follow(watching, first.version())
	if err != nil {
		return nil, err
	}

	var w creator
	var writing sync.WaitGroup
	writes, pause := context.WithCancel(ctx)
	writing.Go(func() { w.run(writes, a) })
	defer func() { pause(); writing.Wait() }()
	if err := errors.Join(sleep(ctx, time.Second), w.passes(ctx, time.Now())); err != nil {
		return nil, err
	}
	say("the move, while objects are created")
	stopped, err := t.there(ctx, c)
	if err != nil {
		return nil, err
	}
	var direct time.Duration
	if err := await(ctx, "the nodes take a write", func() bool {
		fresh, err := t.dial(ctx) // an old connection pauses between its tries
		if err != nil {
			return false
		}
		defer fresh.Close()
		bound, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
		defer cancel()
		_, err = fresh.Put(bound, "moved", "")
		direct = time.Since(stopped)
		return err == nil
	}); err != nil {
		return nil, err
	}
	if err := w.passes(ctx, stopped); err != nil {
		return nil, err
	}
	note := fmt.Sprintf("three hosts, %d MiB, from the stop of the last etcd", movedMiB)
	rows = append(rows, figure.AtMost("the move: time without writes", direct.Seconds(), "s", 10, note),
		figure.Print("the move: until the running kube-apiserver writes", time.Since(stopped).Seconds(), "s"))
	pause()
	writing.Wait()
	if err := errors.Join(w.check(ctx, c), leased(ctx, c)); err != nil {
		return rows, err
	}
	if err := watch.reaches(ctx, w.made[len(w.made)-1].version()); err != nil {
		return rows, fmt.Errorf("%w: %w", errBroken, err)
	}
	watch.mu.Lock()
	missed := slices.IndexFunc(w.made, func(o object) bool { return watch.seen[o.Metadata.Name] != 1 })
	watch.mu.Unlock()
	unwatch()
	if missed >= 0 {
		return rows, fmt.Errorf("%w: the watch has not seen %+v exactly once", errBroken, w.made[missed].Metadata)
	}
	say("%d objects are there, and one watch saw each once", len(w.made))

	if compare {
		more, err := t.compare(ctx, a)
		rows = append(rows, more...)
		if err != nil {
			return rows, err
		}
	}
	say("the way back")
	if err := t.back(ctx); err != nil {
		return rows, err
	}
	writes, pause = context.WithCancel(ctx)
	defer pause()
	writing.Go(func() { w.run(writes, a) })
	err = w.passes(ctx, time.Now())
	pause()
	writing.Wait()
	if err := errors.Join(err, w.check(ctx, c), leased(ctx, c)); err != nil {
		return rows, err
	}
	say("the same kube-apiserver writes to a stock etcd again")
	return rows, nil
}

// leased looks whether the event is still on a lease that lives.
func leased(ctx context.Context, c *clientv3.Client) error {
	event, err := c.Get(ctx, "/registry/events/default/e")
	if err != nil {
		return err
	}
	for _, kv := range event.Kvs {
		if l, err := c.TimeToLive(ctx, clientv3.LeaseID(kv.Lease)); err != nil || l.TTL > 0 {
			return err
		}
	}
	return fmt.Errorf("%w: the event or its lease is gone", errBroken)
}

// fill writes values of 8 KiB, until the store has grown from one size to the other, in MiB.
func fill(ctx context.Context, kv clientv3.KV, from, to int) error {
	const each = 128 // values in one MiB
	var next atomic.Int64
	var all sync.WaitGroup
	errs, value := make([]error, 2), strings.Repeat("x", 8<<10-150)
	for i := range errs {
		all.Go(func() {
			for mib := from + int(next.Add(1)) - 1; mib < to && errs[i] == nil; mib = from + int(next.Add(1)) - 1 {
				var puts []clientv3.Op
				for n := range each {
					puts = append(puts, clientv3.OpPut(fmt.Sprintf("/filler/%05d/%03d", mib, n), value))
				}
				for range 10 { // a busy machine lets a write time out
					_, errs[i] = kv.Txn(ctx).Then(puts...).Commit()
					if errs[i] == nil {
						break
					}
				}
			}
		})
	}
	all.Wait()
	return errors.Join(errs...)
}

// compare measures a, which is on the nodes, by turns with a second kube-apiserver on a stock etcd.
func (t trio) compare(ctx context.Context, a *apiserver) (rows []figure.Row, err error) {
	say("the comparison with a stock etcd")
	stock := t
	if stock.store, err = t.newStore(3); err != nil {
		return nil, err
	}
	defer stock.close()
	if err := stock.startStock("old"); err != nil {
		return nil, err
	}
	b, err := t.startAPIServer(ctx, stock.store, t.ssl)
	if err != nil {
		return nil, err
	}
	defer b.close()
	for _, m := range []struct {
		name    string
		measure func(context.Context, *apiserver) (float64, error)
	}{{"creates, 8 callers", creates}, {"consistent lists of 100, 8 callers", lists}, {"events of 20 watches", events}} {
		var ours, theirs, ratios []float64
		for range 7 {
			x, xerr := m.measure(ctx, a)
			y, yerr := m.measure(ctx, b)
			if err := errors.Join(xerr, yerr); err != nil {
				return rows, fmt.Errorf("%s: %w", m.name, err)
			}
			ours, theirs, ratios = append(ours, x), append(theirs, y), append(ratios, x/y)
		}
		rows = append(rows, figure.Ahead("kube-apiserver: "+m.name, figure.Median(ours), figure.Median(theirs), figure.Median(ratios), "/s", 0.9, "three stock etcds"))
	}
	return rows, nil
}

// perSecond returns how often eight callers can call do.
func perSecond(do func() error) (float64, error) {
	var done atomic.Int64
	var all sync.WaitGroup
	errs, began := make([]error, 8), time.Now()
	for i := range errs {
		all.Go(func() {
			for ; errs[i] == nil && time.Since(began) < time.Second; done.Add(1) {
				errs[i] = do()
			}
		})
	}
	all.Wait()
	return float64(done.Load()) / time.Since(began).Seconds(), errors.Join(errs...)
}

func creates(ctx context.Context, a *apiserver) (float64, error) {
	return perSecond(func() error { _, err := a.create(ctx); return err })
}

func lists(ctx context.Context, a *apiserver) (float64, error) {
	return perSecond(func() error { return a.do(ctx, "GET", configMaps+"?limit=100", nil, nil) })
}

func events(ctx context.Context, a *apiserver) (float64, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	first, err := a.create(ctx)
	var watches []*follower
	for len(watches) < 20 && err == nil {
		var f *follower
		f, err = a.follow(ctx, first.version())
		watches = append(watches, f)
	}
	if err != nil {
		return 0, err
	}
	began := time.Now()
	if _, err := creates(ctx, a); err != nil {
		return 0, err
	}
	seen := 0
	for _, f := range watches {
		f.mu.Lock()
		seen, err = seen+len(f.seen), errors.Join(err, f.err)
		f.mu.Unlock()
	}
	return float64(seen) / time.Since(began).Seconds(), err
}
