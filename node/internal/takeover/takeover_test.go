//go:build full

package takeover

import (
	"context"
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/node/internal/env/envtest"
)

// A fakeNode's member does not run. It records whether a Change got beyond its check.
type fakeNode struct {
	state   rules.State
	stopped bool
}

func (f *fakeNode) Member() *embed.Member       { return nil }
func (f *fakeNode) CaughtUp(*embed.Member) bool { return false }
func (f *fakeNode) State() rules.State          { return f.state }
func (f *fakeNode) AwaitService()               {}

func (f *fakeNode) Change(ctx context.Context, c env.Change) error {
	if err := c.Check(); err != nil || c.DryRun {
		return err
	}
	f.stopped = true
	return c.Apply(ctx)
}

// A refused take-over does not stop the node. Probe results from before the call do not count.
func TestRefusals(t *testing.T) {
	for want, prepare := range map[string]func(env.Owner){
		"take-over-needless": func(env.Owner) {},
		"node-client": func(o env.Owner) {
			envtest.Join(o, bootstrap.DriverStatus{})
			o.Publish(func(s *env.Setup) { s.Config.Client = true })
		},
		"take-over-unchecked": func(o env.Owner) { envtest.Join(o, bootstrap.DriverStatus{ProbedAt: time.Now()}).Stalled = true },
		"take-over-no-copy":   func(o env.Owner) { envtest.Join(o, bootstrap.DriverStatus{}) },
	} {
		synctest.Test(t, func(t *testing.T) {
			e, owner := envtest.New(t, env.Config{Name: "a"})
			prepare(owner)
			time.Sleep(time.Second)
			f := &fakeNode{}
			if _, err := Run(t.Context(), e, f, rules.TakeOverRequest{Lost: []string{"b"}}); envtest.Code(err) != want || f.stopped {
				t.Errorf("got %v, and it has stopped: %t; want %s", err, f.stopped, want)
			}
		})
	}
}

// Between the check and the stop the node may have learned of another take-over.
func TestSupersededMeanwhile(t *testing.T) {
	e, _ := envtest.New(t, env.Config{Name: "a"})
	over := &takeOver{n: node{e, &fakeNode{state: rules.State{Member: true, Superseded: &rules.Supersession{}}}}}
	if err := over.apply(t.Context()); envtest.Code(err) != "take-over-unchecked" {
		t.Errorf("got %v", err)
	}
}

// A hung process still listens. A forwarded port without a backend does not count as alive.
func TestListens(t *testing.T) {
	port := func() (net.Listener, netip.AddrPort) {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		return l, netip.MustParseAddrPort(l.Addr().String())
	}
	_, hangs := port()
	l, forwarded := port()
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			c.Close()
		}
	}()
	for try := 0; !isListening(t.Context(), hangs) || isListening(t.Context(), forwarded); try++ { // a busy machine may miss a time limit
		if try == 10 {
			t.Fatal("it does not tell them apart")
		}
	}
}

// An operator confirms more if this machine has not seen the lost one since its start.
func TestPreviewOfOldData(t *testing.T) {
	e, _ := envtest.New(t, env.Config{Name: "a"})
	for _, heard := range []bool{true, false} {
		over := &takeOver{
			n:        node{Env: e},
			caughtUp: heard,
			verdict:  rules.Verdict{Lost: []rules.LostNode{{NodeRef: rules.NodeRef{Name: "b"}, Argument: "b", Silent: 3 * time.Hour}}},
		}
		r := over.preview()
		if strings.Contains(r.Confirm, "may be old") == heard || r.Text[0] != "b has not answered for at least 3 h 0 min." {
			t.Errorf("heard: %t: %+v", heard, r)
		}
	}
}

// The operator is not told to unplug a reachable machine, and is promised no data loss only if that is proven.
func TestPreviewIfAllReachable(t *testing.T) {
	e, _ := envtest.New(t, env.Config{Name: "a"})
	for _, proven := range []bool{true, false} {
		over := &takeOver{n: node{Env: e}, verdict: rules.Verdict{Lossless: proven, Lost: []rules.LostNode{{NodeRef: rules.NodeRef{Name: "b"}, Argument: "b"}}}}
		for _, r := range []Report{over.preview(), over.report()} {
			text := strings.Join(r.Text, " ") + r.Confirm
			if strings.Contains(text, "power") || strings.Contains(text, "nothing is lost") != proven {
				t.Errorf("proven: %t: %s", proven, text)
			}
		}
	}
}
