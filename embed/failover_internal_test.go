package embed

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"
)

// etcd takes the database's lock while it holds the one of the member list. MaybeCampaign holds the
// database's, and so must not wait for the other: both would wait for ever.
func TestCampaignWhileMemberListIsLocked(t *testing.T) {
	m, err := StartVirtual(t.Context(), Config{Name: "a", Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Stop(context.Background())
	<-m.Ready()
	list := m.srv.Cluster().(sync.Locker)
	list.Lock() // as while an entry about a member takes effect
	asked := make(chan error, 1)
	go func() {
		ok, err := m.failover.MaybeCampaign(m.ctx, m.srv.Term(), m.srv.AppliedIndex()+1)
		if err == nil && !ok {
			err = errors.New("it has not asked")
		}
		asked <- err
	}()
	select {
	case err = <-asked:
	case <-time.After(20 * time.Second):
		err = errors.New("it holds the database's lock, and waits for the member list's")
	}
	list.Unlock()
	if err != nil {
		t.Error(err)
	}
}

// A learner has no rank in a failover.
func TestVotersOmitLearners(t *testing.T) {
	m := &Member{samples: &sampler{}}
	m.samples.last.Store(&statusSample{members: []MemberInfo{{ID: 3}, {ID: 5, Learner: true}, {ID: 7}}})
	if got, want := (componentHost{m}).Voters(), []uint64{3, 7}; !slices.Equal(got, want) {
		t.Errorf("the voters are %v, want %v", got, want)
	}
}
