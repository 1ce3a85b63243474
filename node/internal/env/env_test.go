//go:build full

package env_test

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/diagnosis"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/node/internal/env/envtest"
)

func TestAdvice(t *testing.T) {
	lost := problem.RefuseCause(embed.ErrDamaged, &embed.CorruptError{Check: "mount it; check the disk"}, "data-damaged", "", "", "restore a snapshot")
	for _, tt := range []struct {
		cfg  env.Config
		want string
	}{
		{env.Config{},
			"mount it; check the disk; " +
				"if the data is lost, there is no snapshot beside it: restore a copy from elsewhere: peer snapshot restore FILE --data-dir '/a b'; " +
				"to start with no data: peer reset --data-dir '/a b'"},
		{env.Config{Join: []string{"10.0.0.1"}, WALDir: "/fast"},
			"mount it; check the disk; if the data is lost, peer reset --data-dir '/a b' --wal-dir /fast and start it again: " +
				"the node rejoins as a new member and gets a fresh replica; do so on one node at a time"},
	} {
		dir := datadir.Dir{Path: "/a b", WAL: tt.cfg.WALDir}
		var got *problem.Error
		if err := env.WithAdvice(tt.cfg, dir, lost); !errors.As(err, &got) || !errors.Is(err, embed.ErrDamaged) || got.Do != tt.want {
			t.Errorf("got\n%v\nwant\n%s", err, tt.want)
		}
	}
}

// A restart replaces the driver. A wait continues with the new one, and ends with the node.
func TestAwaitDriver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, owner := envtest.New(t, env.Config{Name: "a"})
		if err := e.AwaitDriver(t.Context(), nil); envtest.Code(err) != "node-alone" {
			t.Errorf("on a single node: %v", err)
		}
		envtest.Join(owner, bootstrap.DriverStatus{})
		result := make(chan error)
		await := func(leader rules.RaftID) {
			go func() {
				result <- e.AwaitDriver(t.Context(), func(d bootstrap.DriverStatus) bool { return d.Leader == leader })
			}()
			synctest.Wait()
		}
		await(1)
		envtest.Join(owner, bootstrap.DriverStatus{Leader: 1})
		if err := <-result; err != nil {
			t.Errorf("across a restart: %v", err)
		}
		await(2)
		died := errors.New("the member has died")
		owner.MarkStopped(died)
		owner.MarkStopped(nil)
		if err := <-result; err != died || e.Err() != died || e.Phase() != diagnosis.Stopped {
			t.Errorf("the wait ends with %v, and the node with %v in the phase %s", err, e.Err(), e.Phase())
		}
	})
}

func TestCheckState(t *testing.T) {
	joins := env.Config{Cluster: "c", Join: []string{"10.0.0.1"}}
	for name, tt := range map[string]struct {
		cfg     env.Config
		state   rules.State
		refused string
	}{
		"a new single node":           {env.Config{}, rules.State{}, ""},
		"a new node of a cluster":     {joins, rules.State{}, ""},
		"a member":                    {joins, rules.State{Started: true, Pledge: &rules.Roster{Cluster: "c"}}, ""},
		"a member without Join":       {env.Config{}, rules.State{TargetCluster: rules.Hash{1}}, "belongs to a node of a cluster"},
		"a member of another cluster": {joins, rules.State{Started: true, Pledge: &rules.Roster{Cluster: "d"}}, "belongs to cluster d"},
		"a member as a client":        {env.Config{Client: true}, rules.State{Member: true}, "belongs to a member"},
		"a disk that is not mounted":  {env.Config{}, rules.State{Member: true}, "is missing"},
	} {
		_, err := env.CheckState(tt.cfg, datadir.Dir{Path: t.TempDir()}, &tt.state)
		if (err == nil) != (tt.refused == "") || (err != nil && !strings.Contains(err.Error(), tt.refused)) {
			t.Errorf("%s: got %v, want %q", name, err, tt.refused)
		}
	}
}
