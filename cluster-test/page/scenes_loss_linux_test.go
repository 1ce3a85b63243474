package page

import (
	"time"
)

// The box with the vote loses its power, and returns after the other one has gone on alone.
func burnt(l *lab) {
	all := l.paired(2)
	a, b := all[0], all[1]
	b.visit("/take-over").says("no need to take over")
	before := a.lock()
	a.off()
	b.offered()
	a.on() // while the page is open
	a.holds("first")
	b.tick("I have pulled").press("Go on").says("Check again")
	together("first", a, b)

	a.off()
	b.takeOver().write("second")
	if after := b.lock(); before.Valid() || after.Fence() <= before.Fence() {
		l.t.Errorf("the old lock is valid: %v; the fence went from %d to %d", before.Valid(), before.Fence(), after.Fence())
	}
	a.on()
	a.neverHolds("first", "second")
	together("second", a, b)

	b.off() // and the other way round
	a.takeOver().write("third")
	b.on()
	b.neverHolds("second", "third")
	together("third", a, b)
}

// neverHolds waits for the note want, and fails if the box works with the note old before.
func (b *box) neverHolds(old, want string) {
	b.t.Helper()
	b.again("/", "the note "+want, func() bool {
		if b.note() == old {
			b.t.Fatalf("%s works with its old data:\n%s", b.name, b.page.Text)
		}
		return b.note() == want
	})
}

// The box with the vote comes back with an empty disk, at its old address.
func burntAndReplaced(l *lab) {
	all := l.paired(2)
	a, b := all[0], all[1]
	a.reimage()
	b.takeOver().holds("first").admit(a)
	together("first", a, b)
}

// The cable of the box with the vote breaks. A person goes on with the other one, and pulls no plug.
func cable(l *lab, keep bool) {
	all := l.paired(2)
	a, b := all[0], all[1]
	a.unplug()
	b.takeOver().write("of box2")
	held := a.write("of box1").lock()
	a.plug()
	a.shows("This machine has stopped", "Use the other machine’s data", "Use this machine’s data")
	l.until("the end of the lock", func() bool { return !held.Valid() })
	b.shows("box1 has different data").holds("of box2")
	a.off() // the block is on the disk
	a.on()
	a.shows("This machine has stopped")
	stopped, want := a, "of box2"
	if keep {
		a.press("Use this machine’s data").tick("I give up the changes that were made on box2").press("Go on").says("Done")
		stopped, want = b, "of box1"
	}
	stopped.shows("This machine has stopped").giveUp()
	together(want, a, b)
}

// One box is off during two take-overs.
func late(l *lab) {
	all := l.paired(3)
	a, b, c := all[0], all[1], all[2]
	c.off()
	a.write("second")
	b.off()
	a.takeOver().write("third")
	b.on()
	together("third", a, b)
	a.off()
	b.takeOver().write("fourth")
	c.on()
	together("fourth", b, c)
	a.on()
	together("fourth", a, b, c)
}

// The switch burns with one of three boxes, and a person goes on with each of the other two.
func bothTakeOver(l *lab) {
	all := l.paired(3)
	a, b, c := all[0], all[1], all[2]
	c.off()
	a.unplug()
	a.takeOver().write("of box1")
	b.takeOver().write("of box2")
	a.plug()
	l.until("that one box stops", func() bool {
		time.Sleep(250 * time.Millisecond)
		a, b = b, a
		return a.home().has("This machine has stopped")
	})
	a.giveUp()
	c.on()
	together("of "+b.name, a, b, c)
}

// One of three is lost for good. Later a second one is, whose copy is the newer one.
func thirdLost(l *lab) {
	all := l.paired(3)
	a, b, c := all[0], all[1], all[2]
	c.off()
	a.shows("Remove it").write("second").visit("/take-over").says("no need to take over")
	a.home("Remove it", "Remove box3").says("off the list")
	b.again("/", "two machines", func() bool { return b.note() == "second" && !b.has("box3") })
	c.on()
	together("second", a, b, c)
}
