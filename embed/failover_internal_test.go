package embed

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"
)

// etcd takes the backend lock while it holds the membership lock. MaybeCampaign holds the backend lock, so waiting for
// the membership lock would deadlock.
func TestCampaignWhileMemberListIsLocked(t *testing.T) {
	m, err := StartVirtual(t.Context(), Config{Name: "a", Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Stop(context.Background())
	<-m.Ready()
	list := m.srv.Cluster().(sync.Locker)
	list.Lock() // as while a membership change is applied
	result := make(chan error, 1)
	go func() {
		ok, err := m.failover.MaybeCampaign(m.ctx, m.srv.Term(), m.srv.AppliedIndex()+1)
		if err == nil && !ok {
			err = errors.New("the member did not campaign")
		}
		result <- err
	}()
	select {
	case err = <-result:
	case <-time.After(20 * time.Second):
		err = errors.New("MaybeCampaign waits for the membership lock while it holds the backend lock")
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
