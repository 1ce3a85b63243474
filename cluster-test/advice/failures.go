package advice

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// background runs a command line again and again, as a supervisor would, until stop is called.
func (s *stage) background(d *rig.Daemon, line string) (stop func()) {
	own := *s
	ctx, cancel := context.WithCancel(s.ctx)
	own.ctx = ctx
	var running sync.WaitGroup
	running.Go(func() {
		for i := 0; i < 20 && ctx.Err() == nil; i++ {
			own.shell(d, "exec "+line) // it is expected to die
		}
	})
	return func() { cancel(); running.Wait() }
}

// poisonMessage has a message that kills its subscriber.
func poisonMessage(s *stage) {
	d := s.n[0]
	s.up(d)
	s.sh(d, "for m in first poison last; do peer topic publish uploads $m; done")
	defer s.background(d, `sh -c 'exec peer topic receive uploads --as index --loop --ttl 2s -- `+
		`sh -c "if tee -a handled | grep -q poison; then kill -KILL $$; sleep 1; fi"'`)()
	s.goes(s.shows(d, "subscriber-stuck").run(d, "peer topic skip"))
	s.sh(d, "until grep -q last handled; do sleep 0.1; done")
}

// failingKey has keys whose work fails on one machine. The advice is to stop the program there.
func failingKey(s *stage) {
	s.cluster(2, 1)
	s.up(s.n...)
	keys := []string{"door", "gate", "hall", "yard"}
	stopBroken := s.shareKeys(s.n[0], keys, func(context.Context) error { return errors.New("no route to the camera") })
	defer stopBroken()
	defer s.shareKeys(s.n[1], keys, func(ctx context.Context) error {
		<-ctx.Done()
		return ctx.Err()
	})()
	failing := s.shows(s.n[0], "key-failing")
	s.awaitAdvice(s.n[1], "no route to the camera")
	stopBroken()
	s.goes(failing)
	s.sh(s.n[1], fmt.Sprintf("until [ $(peer lock ls | grep -c ^cameras/) = %d ]; do sleep 0.1; done", len(keys)))
}

// shareKeys is a program on that machine that works on its share of the keys, until stop is called.
func (s *stage) shareKeys(d *rig.Daemon, keys []string, work func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(s.ctx)
	var running sync.WaitGroup
	s.do(func() error {
		c, err := node.Dial(ctx, d.Socket())
		if err != nil {
			return err
		}
		me, err := c.Register(ctx, recipes.Instance{Service: "cameras", ID: d.Name, Addr: recipes.NoAddr, EvenShares: true})
		if err != nil {
			return errors.Join(err, c.Close(s.ctx))
		}
		running.Go(func() {
			defer c.Close(s.ctx)
			me.RunAssigned(ctx, slices.Values(keys), func(ctx context.Context, _ string, _ *recipes.Held) error { return work(ctx) })
		})
		return nil
	})
	return func() { cancel(); running.Wait() }
}

// badFiles has a version that its follower cannot use.
func badFiles(s *stage) {
	d := s.n[0]
	s.up(d)
	s.sh(d, "mkdir site && for text in good bad; do echo $text >site/page && peer files put site site; done")
	defer s.background(d, `peer files follow site -- sh -c 'grep -q good "$PEER_FILES/page" && touch applied'`)()
	s.goes(s.shows(d, "files-failing").run(d, "peer files "))
	s.sh(d, "until test -e applied; do sleep 0.1; done")
}
