package page

import (
	"os"
	"path/filepath"
	"strings"
	"time"
)

func restoring(l *lab) {
	all := l.paired(3)
	a, b, c := all[0], all[1], all[2]
	backup, held := c.backup(), b.lock()
	whole, err := os.ReadFile(backup)
	if err != nil {
		l.t.Fatal(err)
	}
	a.write("second")
	for _, content := range [][]byte{whole[:len(whole)/2], []byte("a letter"), nil} {
		path := filepath.Join(l.t.TempDir(), "other.backup")
		if err := os.WriteFile(path, content, 0o600); err != nil {
			l.t.Fatal(err)
		}
		a.restore(path).says("not a backup")
	}
	a.holds("second").restore(backup).says("The backup is restored")
	b.holds("first")
	a.press("Undo").says("as it was before")
	together("second", a, b, c)
	l.kept(held)
	c.off()
	b.holds("second").restore(backup).says("The backup is restored")
	c.on()
	together("first", a, b, c)
}

// All boxes are lost. A new one gets the backup, and invites another.
func restoreAlone(l *lab) {
	all := l.paired(2)
	a, b := all[0], all[1]
	backup := b.backup()
	a.write("second")
	b.restore(backup).says("The backup is restored") // on the box without a vote
	together("first", a, b)
	a.reimage()
	b.reimage()
	a.write("new").restore(backup).says("The backup is restored").press("Undo").says("as it was before")
	a.holds("new").restore(backup).says("The backup is restored")
	a.holds("first").admit(b)
	together("first", a, b)
}

func secret(l *lab) {
	all := l.paired(3)
	a, b, c := all[0], all[1], all[2]
	held := a.lock()
	code, _ := b.invite() // which outlasts the change
	b.changeSecret().says("changed on box1, box2, box3")
	together("first", a, b, c)
	l.kept(held)

	c.off()
	a.holds("first").changeSecret().says("needs box3")
	a.changeSecret(b, c).says("Too few")
	a.changeSecret(c).says("changed on box1, box2", "box3 is shut out")
	l.kept(held)
	a.write("second")
	c.on()
	c.shows("This machine is not working", "different secrets")
	b.admitBy(code, c)
	together("second", a, b, c)

	b.changeSecret(a).says("box1 is shut out") // it is stolen, and runs
	b.write("third")
	a.shows("This machine is not working", "different secrets")
}

func secretByCode(l *lab) {
	all := l.paired(3)
	a, held := all[0], all[2].lock()
	a.home("Change the secret").tick("Somebody else").press("Change the secret").says("box2 or box3")
	for _, o := range []*box{all[2], all[1]} {
		code := a.says(o.name).page.Code
		o.home("Type a code").fill("Code", code).press("Join").says("The code is accepted")
		a.press("continue")
	}
	a.says("changed on box1, box2, box3")
	together("first", all...)
	l.kept(held)
}

// The box on which the secret is being changed loses its power.
func secretKilled(l *lab) {
	all := l.paired(3)
	a, b, c := all[0], all[1], all[2]
	a.home("Change the secret").begin("Change the secret")
	l.until("round 2", func() bool {
		log, _ := os.ReadFile(a.data + ".log")
		return strings.Count(string(log), "begins to use the new secret") >= 2
	})
	a.off()
	b.write("second")
	a.on()
	together("second", a, b, c)
	l.until("the end of the dead box's lock", func() bool {
		time.Sleep(time.Second)
		return !c.changeSecret().has("being changed already")
	})
	c.says("changed on box1, box2, box3")
	together("second", a, b, c)
}

// A box is stolen. The other goes on alone and changes the secret. Then the box is found.
func secretAfterLoss(l *lab) {
	all := l.paired(2)
	a, b := all[0], all[1]
	a.off()
	b.takeOver().write("second").changeSecret().says("changed on box2")
	a.on()
	a.shows("different secrets").shows("This machine is not working")
	b.admit(a) // the box has written nothing meanwhile, so the customer need not choose whose data to keep
	together("second", a, b)
}

// All of it, one thing after the other.
func years(l *lab) {
	all := l.paired(2)
	a, b := all[0], all[1]
	backup := a.backup()
	a.off()
	b.takeOver().write("second")
	a.on()
	together("second", a, b)
	a.changeSecret().says("changed on box1, box2")
	c := l.add().write("of box3")
	a.admit(c)
	together("second", a, b, c)
	c.restore(backup).says("The backup is restored")
	together("first", a, b, c)
	for _, x := range l.boxes {
		x.off()
	}
	for _, x := range l.boxes {
		x.on()
	}
	together("first", a, b, c)
	c.unpair().says("on its own again")
	c.holds("of box3")
	a.write("last")
	b.holds("last")
}
