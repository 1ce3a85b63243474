//go:build linux && amd64

// Package boots switches machines on for the first time, injects faults, and checks that exactly
// one cluster forms. Each machine runs peer run in the simulation. What happens follows from a seed.
package boots

import (
	"math/bits"
	"time"
)

// A Kind is one thing that can happen around a first boot.
type Kind struct {
	Name        string
	Description string // for the log
	share       int    // its weight among the random plans
	run         func(*boot)
}

// Kinds lists all kinds of first boots.
var Kinds = []Kind{
	{"together", "all are switched on at once", 1, together},
	{"staggered", "one after the other, within seconds", 2, staggered},
	{"partition", "two sides that do not see each other, then or amid the forming; all splits of 3 and 5", 5, partition},
	{"one-way", "some links are cut one way", 2, oneWay},
	{"spares", "two more than are needed, all on the join list", 2, spares},
	{"strangers", "three more than are needed, not on the join list, three on each side of a partition", 2, strangers},
	{"halves", "six with one join list, three on each side of a partition", 2, halves},
	{"silence", "one starts alone because the others cannot ask it, and they give up after a minute", 1, silence},
	{"killed", "some, or all, are killed amid the forming, and switched on again", 3, killed},
	{"wiped", "one loses its disk before, amid or after the forming", 3, wiped},
	{"late", "another machine, and then one more, come when the cluster serves, while a voter is off, cut off or loses its disk", 3, late},
	{"cloned", "one runs with a copy of another one's disk, from before or after the forming", 2, cloned},
	{"apart", "two join lists and one secret; then the clusters meet", 1, apart},
	{"majority-wiped", "two of three lose their disks", 1, majorityWiped},
	{"one-name", "two have the same name", 1, oneName},
	{"outsider", "one has another secret, another cluster's name, or no secret", 1, outsider},
	{"certificates", "one has certificates that do not do, or none", 2, certificates},
}

// servesOrWaits is expected of a node that comes late: it is admitted, or its status says what it waits for.
var servesOrWaits = Want{Serves: true, Else: []string{"applies", "copy-taken", "place-taken", "copying", "leader-missing", "leader-silent", "members-silent"}}

func together(b *boot) {
	b.start(1, b.fleet(b.threeOrFive())...)
	b.form()
}

func staggered(b *boot) {
	b.start(3*time.Second, b.fleet(b.threeOrFive())...)
	b.form()
}

// A split divides machines into two sides.
type split struct {
	nodes int // the number of machines
	side  int // bit i says on which side machine i is
}

// splits are all ways to partition three and five machines.
var splits = func() (all []split) {
	for _, n := range []int{3, 5} {
		for side := 1; side < 1<<(n-1); side++ { // the last one is always on the other side
			all = append(all, split{n, side})
		}
	}
	return all
}()

func (s split) cut(from, to int) bool { return s.side>>from&1 != s.side>>to&1 }

func partition(b *boot) {
	s := splits[b.variant%len(splits)]
	b.formDuringCut(s.cut, b.fleet(s.nodes)...)
}

func oneWay(b *boot) {
	n := b.threeOrFive()
	all, links := b.fleet(n), b.rand.Uint64()|1<<(1+b.rand.IntN(n-1)) // at least one
	b.formDuringCut(func(from, to int) bool { return links>>(from*n+to)&1 != 0 }, all...)
}

// formDuringCut switches machines on while links are cut, or cuts the links during the formation. It restores them
// seconds later, and waits for the cluster.
func (b *boot) formDuringCut(cut func(from, to int) bool, all ...*machine) {
	if b.rand.IntN(2) == 0 {
		b.cut(cut)
		b.start(500*time.Millisecond, all...)
		b.sleep(6 * time.Second)
	} else {
		b.start(100*time.Millisecond, all...)
		b.awaitFormationStep(all)
		b.cut(cut)
		b.sleep(6 * time.Second)
	}
	b.heal()
	b.form()
}

// awaitFormationStep waits until a random one of these machines has stored a random step of the formation, and then a
// moment longer. One time in four, it only waits for a random time.
func (b *boot) awaitFormationStep(all []*machine) {
	step, m := b.rand.IntN(4), all[b.rand.IntN(len(all))]
	b.until(5*time.Second, func() bool {
		s := m.state()
		isReached := []bool{true, s.Pledge != nil, s.Started, s.Member}
		return isReached[step]
	})
	if step == 0 {
		b.sleep(1500 * time.Millisecond)
	} else {
		b.sleep(50 * time.Millisecond)
	}
}

// threeOrFive returns the size of the cluster in this variant of a kind.
func (b *boot) threeOrFive() int { return 3 + 2*(b.variant%2) }

func spares(b *boot) {
	voters := b.threeOrFive()
	all := b.add(voters+2, voters, voters+2)
	for _, m := range all {
		m.want = servesOrWaits
	}
	b.start(time.Second, all...)
	b.form()
}

func strangers(b *boot) {
	all := b.add(6, 3, 3)
	for _, m := range all {
		m.want = servesOrWaits
	}
	b.formDuringCut(b.randomHalves().cut, all...)
}

// randomHalves returns a random split of six machines into three and three.
func (b *boot) randomHalves() split {
	for {
		if side := b.rand.IntN(1 << 6); bits.OnesCount(uint(side)) == 3 {
			return split{6, side}
		}
	}
}

// halves partitions six listed machines evenly. A cluster needs four founders, so neither half can form one. If only
// three are to vote, all four founders vote until the leader has removed one.
func halves(b *boot) {
	const founders = 4
	voters := 3 + b.variant%4
	all := b.add(6, voters, 6)
	b.seen.Spare = max(0, founders-voters)
	for _, m := range all {
		m.want = servesOrWaits
	}
	b.formDuringCut(b.randomHalves().cut, all...)
}

func killed(b *boot) {
	all := b.fleet(b.threeOrFive())
	b.start(100*time.Millisecond, all...)
	for range 1 + b.rand.IntN(3) {
		b.awaitFormationStep(all)
		victims := 1 + b.rand.IntN(len(all))
		b.rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
		for _, m := range all[:victims] {
			m.off()
		}
		b.sleep(time.Second)
		b.start(500*time.Millisecond, all[:victims]...)
	}
	b.form()
}
