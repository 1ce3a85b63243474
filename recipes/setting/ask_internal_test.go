package setting

import (
	"context"
	"errors"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/majority"
	"github.com/quorate/quorate/recipes"
)

// A fixedNode always knows the same fact.
type fixedNode majority.Fact

func (k fixedNode) Majority() (majority.Fact, <-chan struct{}) { return majority.Fact(k), nil }
func (fixedNode) Refresh()                                     {}
func (fixedNode) OnOtherData(func()) func()                    { return func() {} }

// A call that times out beside successful writes does not blame the majority.
func TestWritesShowTheMajority(t *testing.T) {
	began := time.Now().Add(-time.Minute)
	before, after := began.Add(-time.Second), began.Add(time.Hour)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for fact, blames := range map[fixedNode]bool{
		{Proven: before, Wrote: before}:                          true,
		{Proven: before, Wrote: after}:                           false,
		{Proven: before, Wrote: after, Lost: majority.ErrSilent}: true,
	} {
		c, err := recipes.New(clientv3.NewCtxClient(majority.WithSource(t.Context(), fact)))
		if err != nil {
			t.Fatal(err)
		}
		if err := unanswered(ended, c, began, ended.Err()); errors.Is(err, recipes.ErrNoQuorum) != blames {
			t.Errorf("with %+v: %v", fact, err)
		}
		c.Close(t.Context())
	}
}
