package node

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/internal/listen"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/rekey"
)

// secretLong enables the long tests and measurements. It cannot be a flag: a test checks that node registers none.
var secretLong = os.Getenv("QUORATE_LONG") != ""

// pairedNodes returns nodes a, b, … with one secret: three voters, or a voter and a learner. configure may be nil.
func pairedNodes(t *testing.T, n int, configure func(i int, c *Config)) []*testNode {
	t.Helper()
	p := datadir.Paired{Cluster: "boxes", Secret: NewSecret()}
	var all []*testNode
	for i := range n {
		b := newTestNode(t, string(rune('a'+i)))
		if configure != nil {
			b.Close()
			configure(i, &b.cfg)
			b.start(t)
		}
		b.pairByFile(t, p)
		all = append(all, b)
		p.Join, p.ResetPending = []string{all[0].gossipAddr()}, true
	}
	for _, b := range all {
		b.await(t, "its place", func() bool {
			s := b.Status()
			voters := 0
			members := 0
			for _, m := range s.Members {
				if m.Role != "" {
					members++
				}
				if m.Role == "voter" {
					voters++
				}
			}
			// A learner serves reads shortly before it persists that it has caught up, which a take-over requires.
			saved := slices.ContainsFunc(s.Members, func(m MemberStatus) bool { return m.Self && m.Phase == "member" })
			return s.Quorum && saved && members == n && (n < 3 || voters == 3)
		})
	}
	return all
}

// secretsOnDisk returns the fingerprints in paired.json.
func (tn *testNode) secretsOnDisk(t *testing.T) (shows, also string) {
	t.Helper()
	p, err := tn.core.Dir.ReadPaired()
	if err != nil {
		t.Fatal(err)
	}
	shows, _ = SecretText(p.Secret).Fingerprint()
	also, _ = SecretText(p.Trust).Fingerprint()
	return shows, also
}

// changeSecret retries a call that timed out on a busy machine, waiting for a step or for the previous call's lock.
func changeSecret(t *testing.T, call func(context.Context, ...ChangeSecretOptions) (SecretChanged, error), opts ChangeSecretOptions) (SecretChanged, error) {
	for ctx := longContext(t); ; time.Sleep(20 * time.Millisecond) {
		done, err := call(ctx, opts)
		if code := codeIn(err); (code != "secret-busy" && code != "secret-waits") || ctx.Err() != nil {
			return done, err
		}
	}
}

func codeIn(err error) string {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Code
	}
	return ""
}

func wantChanged(t *testing.T, done SecretChanged, err error, nodes ...*testNode) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	if len(done.Machines) != len(nodes) {
		t.Errorf("it changed %v", done.Machines)
	}
	for _, b := range nodes {
		if shows, also := b.secretsOnDisk(t); shows != done.Fingerprint || also != "" {
			t.Errorf("%s has %s and %q, want only %s", b.cfg.Name, shows, also, done.Fingerprint)
		}
		b.put(t, "after", b.cfg.Name)
	}
}

// A voter and its learner rotate their secret through the control socket. A lock stays held. An application's
// certificate becomes invalid, and its connection is closed.
func TestChangeSecret(t *testing.T) {
	t.Parallel()
	port, release, err := listen.ReservePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(release)
	nodes := pairedNodes(t, 2, func(i int, c *Config) {
		if i == 1 {
			c.Apps = []App{{Name: "traefik", Port: port, Listen: "0.0.0.0"}}
		}
	})
	a := nodes[0]
	b := nodes[1]
	ctx := longContext(t)
	old, _ := a.secretsOnDisk(t)
	held, err := a.Mutex("m").Lock(ctx)
	if err != nil {
		t.Fatal(err)
	}
	certificate := func() *tls.Config {
		c, err := b.AppCertificate(ctx, "traefik")
		if err != nil {
			t.Fatal(err)
		}
		pair, _ := tls.X509KeyPair([]byte(c.Cert), []byte(c.Key))
		conf := &tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{pair}}
		conf.RootCAs.AppendCertsFromPEM([]byte(c.CA))
		return conf
	}
	at := fmt.Sprint("127.0.0.1:", port)
	connect := func(conf *tls.Config) (c net.Conn, err error) {
		if c, err = tls.Dial("tcp", at, conf); err != nil {
			return nil, err
		}
		t.Cleanup(func() { c.Close() })
		c.SetDeadline(time.Now().Add(2 * time.Minute))
		fmt.Fprint(c, "GET /version HTTP/1.1\r\nHost: x\r\n\r\n")
		_, err = c.Read(make([]byte, 1))
		return c, err
	}
	early := certificate()
	var open net.Conn
	b.await(t, "the application's port", func() bool { open, err = connect(early); return err == nil })

	for without, want := range map[string]string{"x": "no machine is named", "": "no machine is named", "b": "cannot be left out", "a": "only 0 of 1 voters"} {
		if _, err := changeSecret(t, b.ChangeSecret, ChangeSecretOptions{Without: []string{without}}); !errors.Is(err, ErrSecretChange) ||
			!strings.Contains(err.Error(), want) {
			t.Errorf("without %q: %v", without, err)
		}
	}
	other, err := a.Mutex(rekey.Lock).Lock(ctx)
	if err != nil {
		t.Fatal(err)
	}
	remote := Remote{Socket: b.Socket()}
	if _, err := remote.ChangeSecret(ctx); codeIn(err) != "secret-busy" || !errors.Is(err, ErrSecretChange) {
		t.Fatalf("beside another change: %v", err)
	}
	if err := other.Release(ctx); err != nil {
		t.Fatal(err)
	}
	var rounds []int
	member := a.core.Member()
	done, err := changeSecret(t, remote.ChangeSecret, ChangeSecretOptions{Progress: func(s SecretStep) { rounds = append(rounds, s.Round) }})
	wantChanged(t, done, err, a, b)
	if done.Fingerprint == old || !slices.Equal(rounds, []int{1, 1, 2, 2, 3, 3}) || !slices.Equal(done.Apps, []string{"traefik"}) {
		t.Errorf("from %s to %+v, in the rounds %v", old, done, rounds)
	}
	if now := a.core.Member(); held.Err() != nil || now != member {
		t.Errorf("the lock: %v; the member has restarted: %v", held.Err(), now != member)
	}
	if _, err := io.ReadAll(open); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("a connection with the old certificate stays open")
	}
	fresh := certificate()
	b.await(t, "the new certificate", func() bool { _, err := connect(fresh); return err == nil })
	fresh.Certificates = early.Certificates
	if _, err := connect(fresh); err == nil {
		t.Error("the old certificate is accepted")
	}
}

// A rotation is interrupted in round 2, and then a node goes down. The others exclude it, and rotate to a secret that
// it has never seen. When it returns, it reports why it is partitioned.
func TestChangeSecretWithout(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	nodes := pairedNodes(t, 3, func(_ int, c *Config) {
		c.Timing = Timing{Tick: 50 * time.Millisecond, Election: time.Second}
	})
	a, b, c := nodes[0], nodes[1], nodes[2]
	a.put(t, "k", "v")
	ctx, cancel := context.WithCancel(longContext(t))
	defer cancel()
	uses := 0
	_, err := changeSecret(t, func(_ context.Context, o ...ChangeSecretOptions) (SecretChanged, error) {
		return a.ChangeSecret(ctx, o...)
	},
		ChangeSecretOptions{Progress: func(s SecretStep) {
			if s.Round == 2 {
				uses++
				if uses == 2 {
					cancel()
				}
			}
		}})
	if !errors.Is(err, context.Canceled) || !errors.Is(err, ErrSecretChange) {
		t.Fatalf("interrupted: %v", err)
	}
	for _, x := range nodes {
		x.put(t, "between", x.cfg.Name)
	}
	member := c.Status().Etcd.MemberID
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	b.await(t, "the refusal", func() bool {
		_, err = b.ChangeSecret(longContext(t))
		return codeIn(err) != "secret-busy"
	})
	if codeIn(err) != "secret-waits" || !strings.Contains(err.Error(), "--without c") {
		t.Fatalf("while c is off: %v", err)
	}
	done, err := changeSecret(t, b.ChangeSecret, ChangeSecretOptions{Without: []string{" c "}})
	wantChanged(t, done, err, a, b)
	if shows, also := c.secretsOnDisk(t); shows == done.Fingerprint || also == done.Fingerprint || !slices.Equal(done.Without, []string{"c"}) {
		t.Errorf("c has %s and %s after %+v", shows, also, done)
	}

	c.start(t)
	c.await(t, "other-secret", func() bool {
		return slices.ContainsFunc(c.Status().Problems, func(p Problem) bool { return p.Code == "other-secret" })
	})
	if err := c.Accept(longContext(t), a.invite(t).Link); err != nil {
		t.Fatal(err)
	}
	wantChanged(t, SecretChanged{Fingerprint: done.Fingerprint, Machines: []string{"c"}}, nil, c)
	if got, now := c.get(t, "k"), c.Status().Etcd.MemberID; got != "v" || now != member {
		t.Errorf("after a code c reads %q, and is member %s; it was %s", got, now, member)
	}
}

// With ByCode, the other node gets the new secret only after an operator enters the code. A cancelled call withdraws
// its code, and the next call generates a new secret.
func TestChangeSecretByCode(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	nodes := pairedNodes(t, 2, nil)
	a, b := nodes[0], nodes[1]
	ctx, cancel := context.WithCancel(longContext(t))
	defer cancel()
	_, err := b.ChangeSecret(ctx, ChangeSecretOptions{ByCode: true, Progress: func(s SecretStep) {
		if s.Code != "" {
			cancel()
		}
	}})
	if state := b.Pairing().Invitation.State; !errors.Is(err, context.Canceled) || state != "withdrawn" {
		t.Fatalf("nobody has typed: %v; the invitation is %q", err, state)
	}
	_, abandoned := b.secretsOnDisk(t)
	codes := 0
	done, err := changeSecret(t, Remote{Socket: b.Socket()}.ChangeSecret, ChangeSecretOptions{ByCode: true, Progress: func(s SecretStep) {
		if s.Code == "" {
			return
		}
		codes++
		if _, also := a.secretsOnDisk(t); also != "" || !slices.Equal(s.Waiting, []string{"a"}) {
			t.Errorf("before the code a trusts %q; the change waits for %v", also, s.Waiting)
		}
		if err := a.Accept(longContext(t), s.Link); err != nil {
			t.Error(err)
		}
	}})
	wantChanged(t, done, err, a, b)
	if codes != 1 || done.Fingerprint == abandoned {
		t.Errorf("%d codes, and secret %s after %s", codes, done.Fingerprint, abandoned)
	}
}

// The caller's process exits after each step in turn, and another machine makes the next call.
func TestChangeSecretKilled(t *testing.T) {
	if !secretLong {
		t.Skip("it takes a minute: QUORATE_LONG=1")
	}
	nodes := pairedNodes(t, 3, func(_ int, c *Config) { c.TTL = 5 * time.Second })
	for steps := 1; steps < 9; steps++ {
		caller, taken := nodes[steps%3], 0
		_, err := changeSecret(t, caller.ChangeSecret, ChangeSecretOptions{Progress: func(SecretStep) {
			taken++
			if taken > steps {
				caller.hook.Kill()
			}
		}})
		if !errors.Is(err, ErrSecretChange) {
			t.Fatalf("killed after %d steps: %v", steps, err)
		}
		caller.start(t)
		done, err := changeSecret(t, nodes[(steps+1)%3].ChangeSecret, ChangeSecretOptions{})
		wantChanged(t, done, err, nodes...)
	}
}

// The learner and the proxy node of a five-node cluster get the new secret too. Then both are down and excluded during
// a rotation, and rejoin with a code.
func TestChangeSecretFive(t *testing.T) {
	if !secretLong {
		t.Skip("it takes a minute: QUORATE_LONG=1")
	}
	nodes := pairedNodes(t, 4, nil)
	a, served := nodes[0], newTestNode(t, "e")
	served.accept(t, a.invite(t).Link)
	served.await(t, "a member that serves it", func() bool { return served.Status().ServedBy != "" })
	nodes = append(nodes, served)
	done, err := changeSecret(t, served.ChangeSecret, ChangeSecretOptions{})
	wantChanged(t, done, err, nodes...)
	a.await(t, "all in gossip", func() bool {
		all := a.Status().Members
		return len(all) == 5 && all[4].Phase == bootstrap.PhaseProxy && all[4].Gossip == "alive"
	})
	var off, on []*testNode
	for _, m := range a.Status().Members {
		if b := nodes[m.Name[0]-'a']; m.Role == "voter" {
			on = append(on, b)
		} else {
			off = append(off, b)
			b.Close()
		}
	}
	names := []string{off[0].cfg.Name, off[1].cfg.Name}
	if _, err := on[0].ChangeSecret(longContext(t), ChangeSecretOptions{Without: names[:1]}); codeIn(err) != "secret-waits" ||
		!strings.Contains(err.Error(), "--without "+names[1]) {
		t.Fatalf("while the proxy node is down: %v", err)
	}
	done, err = changeSecret(t, on[0].ChangeSecret, ChangeSecretOptions{Without: names})
	wantChanged(t, done, err, on...)
	for _, b := range off {
		b.start(t)
		b.await(t, "other-secret", func() bool { ps := b.Status().Problems; return len(ps) > 0 && ps[0].Code == "other-secret" })
		t.Log(b.Status().Problems)
		b.accept(t, on[0].invite(t).Link)
	}
	done.Machines = append(done.Machines, names...)
	wantChanged(t, done, nil, nodes...)
}

// TestChangeSecretGap measures five changes on three nodes with fsync, while each node writes without a pause:
//
//	QUORATE_LONG=1 go test ./node -run TestChangeSecretGap -v
func TestChangeSecretGap(t *testing.T) {
	if !secretLong {
		t.Skip("it measures: QUORATE_LONG=1")
	}
	nodes := pairedNodes(t, 3, func(_ int, c *Config) { c.EtcdConfig, c.TTL = nil, 0 })
	held, err := nodes[0].Mutex("m").Lock(longContext(t))
	if err != nil {
		t.Fatal(err)
	}
	longest := func(acks []time.Time) (gap time.Duration) {
		slices.SortFunc(acks, time.Time.Compare)
		for i := 1; i < len(acks); i++ {
			gap = max(gap, acks[i].Sub(acks[i-1]))
		}
		return gap.Round(time.Millisecond)
	}
	for run := range 5 {
		var (
			writers sync.WaitGroup
			acks    [3][]time.Time
			failed  = [3]map[string]int{{}, {}, {}}
		)
		ctx, stop := context.WithCancel(longContext(t))
		began := time.Now()
		for i, b := range nodes {
			writers.Go(func() {
				for acks[i] = []time.Time{began}; ctx.Err() == nil; {
					if _, err := b.Etcd().Put(ctx, b.cfg.Name, "v"); err == nil {
						acks[i] = append(acks[i], time.Now())
					} else if ctx.Err() == nil {
						failed[i][err.Error()]++
					}
				}
				acks[i] = append(acks[i], time.Now())
			})
		}
		done, err := nodes[run%3].ChangeSecret(ctx)
		took := time.Since(began).Round(time.Millisecond)
		stop()
		writers.Wait()
		wantChanged(t, done, err, nodes...)
		all := slices.Concat(acks[:]...)
		gap := longest(all)
		t.Logf("took %v; longest gap %v in the cluster, %v for one box; %d writes; failed on each box: %v", took, gap,
			max(longest(acks[0]), longest(acks[1]), longest(acks[2])), len(all)-6, failed)
		if gap > time.Second || held.Err() != nil {
			t.Errorf("the target is a gap of 1s at most; the lock: %v", held.Err())
		}
	}
}
