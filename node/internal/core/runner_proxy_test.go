package core

import (
	"context"
	"net"
	"testing"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/router"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/fallback"
)

// unreachableMembers is enough for a remote connection that gets no call.
type unreachableMembers struct{ router.Members }

func (unreachableMembers) Dial(context.Context) (net.Conn, error) { return nil, net.ErrClosed }
func (unreachableMembers) RecheckLeader(context.Context, bool)    {}

// Whenever reads leave the local member, its open watches do too.
func TestWatchesFollowReads(t *testing.T) {
	m, err := embed.StartVirtual(t.Context(), embed.Config{Name: "a", Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Stop(t.Context())
	rc, err := router.NewRemote(unreachableMembers{})
	if err != nil {
		t.Fatal(err)
	}
	defer rc.Close()
	for _, isReady := range []bool{false, true} {
		for cause := fallback.None; cause <= fallback.Recovered; cause++ {
			ready := make(chan struct{})
			if isReady {
				close(ready)
			}
			r := &Runner{router: router.New(), member: m, ready: ready}
			dismissed := r.router.Dismissed()
			r.SetRemote(rc, cause)
			want := !isReady || cause != fallback.None
			if reads, watches := r.router.Remote(), wait.Closed(dismissed); reads != want || watches != want {
				t.Errorf("ready: %t, cause %d: reads move: %t, watches move: %t", isReady, cause, reads, watches)
			}
			r.router.Close()
		}
	}
}
