//go:build linux && amd64

package boots

import "time"

// late: a machine that comes to a cluster which serves gets a copy, and the next one
// waits, or takes the place of a voter. Whatever happens to a voter meanwhile, as many vote in the
// end as before.
func late(b *boot) {
	all := b.fleet(3)
	b.start(100*time.Millisecond, all...)
	b.form()
	b.write()
	victim := all[b.rand.IntN(3)]
	b.seen.Spare = 1
	for _, m := range b.add(2, 3, 3) {
		m.want = servesOrWaits
		m.on()
		b.sleep(3 * time.Second)
	}
	switch b.variant % 3 {
	case 0:
		victim.off()
		b.sleep(3 * time.Second)
	case 1:
		b.cut(func(from, to int) bool { return from == victim.i || to == victim.i })
		b.sleep(6 * time.Second)
		b.heal()
	case 2:
		victim.off()
		victim.wipe()
		victim.want = servesOrWaits // another one may have its vote
	}
	if b.variant%3 != 1 {
		victim.on()
	}
	b.form()
}
