// Package truth has the scenes in which the words of nodes are judged: each shape of a cluster in each
// condition that can befall it. The rules are those of [judge.Truth].
package truth

import (
	"context"
	"fmt"
	"time"

	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/rig"
)

// A Scene is one cluster, and one condition that befalls some of its nodes.
type Scene struct {
	shape
	what  rig.Condition
	whom  victims
	fails bool // some calls must fail
	Short bool // it belongs to the part that CI runs
}

type shape struct {
	name             string
	voters, machines int
}

type victims struct {
	name string
	of   func(rig.Cast) []*rig.Node
}

var (
	box, pair     = shape{"box", 1, 1}, shape{"pair", 1, 2}
	three, served = shape{"three", 3, 3}, shape{"served", 3, 5}

	voter    = victims{"voter", leader.of}
	leader   = victims{"leader", func(c rig.Cast) []*rig.Node { return []*rig.Node{c.Leader} }}
	follower = victims{"follower", func(c rig.Cast) []*rig.Node { return c.Followers[:1] }}
	majority = victims{"majority", func(c rig.Cast) []*rig.Node { return c.Followers }}
	voters   = victims{"all voters", func(c rig.Cast) []*rig.Node { return append(c.Followers, c.Leader) }}
	spare    = victims{"copy", func(c rig.Cast) []*rig.Node { return []*rig.Node{c.Copy} }}
	guest    = victims{"served machine", func(c rig.Cast) []*rig.Node { return []*rig.Node{c.Served} }}
	serving  = victims{"serving member", func(c rig.Cast) []*rig.Node { return []*rig.Node{c.Serving} }}
)

// Scenes are all there are. A box has no link that could be cut.
var Scenes = []Scene{
	{shape: box, what: rig.PowerCut, whom: voter},
	{shape: box, what: rig.SlowDisk, whom: voter},
	{shape: box, what: rig.DiskFull, whom: voter, fails: true, Short: true},
	{shape: box, what: rig.DatabaseFull, whom: voter, fails: true},
	{shape: box, what: rig.QuotaFull, whom: voter, fails: true},

	{shape: pair, what: rig.PowerCut, whom: voter, fails: true, Short: true},
	{shape: pair, what: rig.PowerCut, whom: spare},
	{shape: pair, what: rig.Mute, whom: spare, fails: true},
	{shape: pair, what: rig.Deaf, whom: spare, fails: true},
	{shape: pair, what: rig.SlowDisk, whom: voter},
	{shape: pair, what: rig.SlowDisk, whom: spare},
	{shape: pair, what: rig.DiskFull, whom: voter},
	{shape: pair, what: rig.DiskFull, whom: spare},
	{shape: pair, what: rig.DatabaseFull, whom: spare, fails: true},
	{shape: pair, what: rig.QuotaFull, whom: spare, fails: true},

	{shape: three, what: rig.PowerCut, whom: leader},
	{shape: three, what: rig.PowerCut, whom: majority, fails: true},
	{shape: three, what: rig.Mute, whom: leader, fails: true, Short: true},
	{shape: three, what: rig.Deaf, whom: follower, fails: true},
	{shape: three, what: rig.CutToLeader, whom: follower},
	{shape: three, what: rig.SlowDisk, whom: leader},
	{shape: three, what: rig.SlowDisk, whom: follower},
	{shape: three, what: rig.SlowDisk, whom: voters},
	{shape: three, what: rig.Flood, whom: follower},
	{shape: three, what: rig.DiskFull, whom: leader},
	{shape: three, what: rig.DiskFull, whom: follower},
	{shape: three, what: rig.DatabaseFull, whom: follower, fails: true},
	{shape: three, what: rig.QuotaFull, whom: follower, fails: true},

	{shape: served, what: rig.PowerCut, whom: serving},
	{shape: served, what: rig.PowerCut, whom: guest},
	{shape: served, what: rig.PowerCut, whom: voters, fails: true},
	{shape: served, what: rig.Mute, whom: guest, fails: true},
	{shape: served, what: rig.Deaf, whom: guest, fails: true},
	{shape: served, what: rig.CutToLeader, whom: guest},
	{shape: served, what: rig.SlowDisk, whom: serving},
	{shape: served, what: rig.DiskFull, whom: guest},
	{shape: served, what: rig.DiskFull, whom: serving},
	{shape: served, what: rig.DatabaseFull, whom: guest, fails: true},
	{shape: served, what: rig.QuotaFull, whom: guest, fails: true},
}

// Name is the shape, the condition and its victims, such as "pair/power cut/voter".
func (s Scene) Name() string { return s.name + "/" + s.what.Name + "/" + s.whom.name }

// Plan is the scene's cluster, in which these recipes are used at a light pace.
func (s Scene) Plan(seed uint64, recipes []string) rig.Plan {
	return rig.Plan{Seed: seed, Recipes: recipes, Voters: s.voters, Machines: s.machines, Watched: true, SlowSyncs: s.what.Name == rig.SlowDisk.Name}
}

// lasts leaves the judge several looks after the time that a node has to notice.
const lasts = judge.ToNotice + 7*time.Second

// Play returns when all calls work again.
func (s Scene) Play(ctx context.Context, c *rig.Cluster) error {
	if c.NoNetwork != nil {
		return fmt.Errorf("the nodes need networks of their own: %w", c.NoNetwork)
	}
	if err := c.Working(ctx); err != nil {
		return err
	}
	cast, err := c.Cast(ctx)
	if err != nil {
		return err
	}
	return c.Endure(ctx, s.what, s.whom.of(cast), lasts, s.fails)
}
