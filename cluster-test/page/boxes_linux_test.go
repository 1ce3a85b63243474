package page

import (
	"context"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

var (
	allScenes = flag.Bool("boxes", false, "take the boxes of TestBoxes through all scenes, which takes minutes")
	inBrowser = flag.Bool("browser", true, "if false, TestBoxes sends the forms itself; then all scenes can run at once")
)

// scenes are what happens to a customer's boxes. The first one always runs.
var scenes = []struct {
	name string
	play func(*lab)
}{
	{"pair-and-restore", pairAndRestore},

	{"codes", codes},
	{"guessed", guessed},
	{"each-other", eachOther},
	{"five-boxes", fiveBoxes},
	{"other-network", otherNetwork},
	{"new-addresses", newAddresses},
	{"re-imaged", reimaged},
	{"inviter-dies", inviterDies},
	{"unpair", unpairing},
	{"one-name", oneName},

	{"burnt", burnt},
	{"burnt-and-replaced", burntAndReplaced},
	{"cable-give-up", func(l *lab) { cable(l, false) }},
	{"cable-keep", func(l *lab) { cable(l, true) }},
	{"late", late},
	{"both-take-over", bothTakeOver},
	{"third-lost", thirdLost},

	{"restore", restoring},
	{"restore-alone", restoreAlone},

	{"secret", secret},
	{"secret-by-code", secretByCode},
	{"secret-killed", secretKilled},
	{"secret-after-loss", secretAfterLoss},

	{"years", years},
}

// TestBoxes presses the buttons of examples/admin-page. It needs root and Chromium.
//
//	go test ./page -run TestBoxes -boxes -timeout 30m    all scenes; -run TestBoxes/burnt$ is one
func TestBoxes(t *testing.T) {
	if _, err := exec.LookPath("ip"); err != nil || os.Geteuid() != 0 {
		t.Skip("network namespaces take root and the program ip")
	}
	program := filepath.Join(t.TempDir(), "admin-page")
	build := exec.Command("go", "build", "-o", program, "github.com/quorate/quorate/examples/admin-page")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build admin-page: %v\n%s", err, out)
	}
	for i, s := range scenes {
		if i == 0 || *allScenes {
			t.Run(s.name, func(t *testing.T) {
				t.Parallel()
				l := newLab(t, program)
				if *inBrowser {
					l.browser = openTab(t)
				}
				s.play(l)
			})
		}
	}
}

// lock takes a lock on that box, as a program of the product would.
func (b *box) lock() *recipes.Held {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.t.Context(), patience)
	defer cancel()
	c, err := node.Dial(ctx, filepath.Join(b.data, "peer.sock"))
	if err != nil {
		b.t.Fatal(err)
	}
	b.t.Cleanup(func() { c.Close(b.t.Context()) }) // which has ended, so Close waits for no box
	held, err := c.Mutex("work").Lock(ctx)
	if err != nil {
		b.t.Fatal(err)
	}
	return held
}

func (l *lab) kept(held *recipes.Held) {
	l.t.Helper()
	if err := held.Err(); err != nil {
		l.t.Errorf("the lock is lost: %v", err)
	}
}

func pairAndRestore(l *lab) {
	const note = `"><b>Zoë's</b> {{.}} &amp;`
	a, b := l.add(), l.add(`<i>box2`)
	a.write(note).admit(b)
	together(note, a, b)
	backup := b.backup()
	b.write("a mistake")
	a.restore(backup).says("The backup is restored")
	b.holds(note)
}

// Codes that are mistyped, used twice or replaced; a stranger who was first; a box with data.
func codes(l *lab) {
	a, b, stranger := l.add().write("of box1"), l.add().write("of box2"), l.add("stranger")
	held := a.lock()
	code, _ := a.invite()
	l.kept(held)
	a.typeCode(code).press("Join").says("the code of this machine")
	slip := map[bool]string{true: "3", false: "2"}[code[5] == '2']
	for _, typed := range []string{code[:5] + slip + code[6:], code[:9], " ", "<b>" + code, code + "@nowhere", code + code} {
		b.typeCode(typed).press("Join").says("mistyped")
	}
	b.home("Type a code").fill("Code", code).press("Join").says("has data of its own", "tick the box")

	first := stranger.typeCode(code).begin("Join")
	a.asked(stranger).says(stranger.addr).press("No").says("was not let in")
	first().says("not allowed in")
	b.typeCode(code).press("Join").says("Make a new code")
	b.holds("of box2")

	replaced, _ := a.invite()
	code, _ = a.invite()
	b.typeCode(replaced).press("Join").says("code", "Type a code from another machine")
	a.admitBy(" "+strings.ToLower(strings.NewReplacer("-", " ", "0", "O", "1", "l").Replace(code))+" ", b)
	together("of box1", a, b)
	l.kept(held)
	stranger.typeCode(code).press("Join").says("The invitation is over")
	a.home("Invite a machine").says("used by box2 at " + b.addr)

	code, _ = stranger.invite()
	b.typeCode(code).press("Join").says("already paired")
	together("of box1", a, b)
}

func guessed(l *lab) {
	a, b := l.add(), l.add(`<img src=x>`)
	code, _ := a.invite()
	const alphabet = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"
	wrong := []byte(code) // with another last character before the check character, and a check character that fits
	wrong[12], wrong[13] = alphabet[strings.IndexByte(alphabet, code[12])^1], alphabet[strings.IndexByte(alphabet, code[13])^2]
	for range 5 {
		b.typeCode(string(wrong)).press("Join").says("The code is wrong")
	}
	a.home("Invite a machine").says("five wrong codes", "tried by <img src=x> at "+b.addr)
	b.typeCode(code).press("Join").says("The invitation is over")
	a.admit(b)
	together("", a, b)
}

// Each box gets the other's code at the same moment. At most one gives up its data.
func eachOther(l *lab) {
	a, b := l.add().write("of box1"), l.add().write("of box2")
	ofA, _ := a.invite()
	ofB, _ := b.invite()
	a.typeCode(ofB)
	b.typeCode(ofA)
	waitA, waitB := a.begin("Join"), b.begin("Join")
	waitA().says("new code")
	waitB().says("new code")
	a.holds("of box1")
	b.holds("of box2").admit(a)
	together("of box2", a, b)
}

// The box with the copy invites the third. The fifth has no copy, and the others serve it.
func fiveBoxes(l *lab) {
	all := l.paired(2)
	all[1].admit(l.add())
	together("first", l.boxes...)
	l.boxes[2].admit(l.add(), l.add())
	l.boxes[4].write("of box5").shows("All is well")
	all[0].holds("of box5").off()
	l.boxes[4].shows("does not answer").write("without box1")
	l.boxes[3].holds("without box1")
}

// A router lies between the boxes, so no broadcast gets through.
func otherNetwork(l *lab) {
	a, b := l.add().write("first"), l.add()
	b.move("10.96.1.2")
	l.ip(l.hub, "link set "+b.port+" nomaster", "addr add 10.96.0.254/24 dev switch", "addr add 10.96.1.254/24 dev "+b.port)
	if out, err := exec.Command("ip", "netns", "exec", l.hub, "sh", "-c", "echo 1 >/proc/sys/net/ipv4/ip_forward").CombinedOutput(); err != nil {
		l.t.Fatalf("make a router: %v: %s", err, out)
	}
	l.ip(a.space, "route add default via 10.96.0.254")
	l.ip(b.space, "route add default via 10.96.1.254")
	code, link := a.invite()
	b.typeCode(code).press("Join").says("No machine on this network", "long code")
	a.admitBy(link, b)
	together("first", a, b)
}

func newAddresses(l *lab) {
	all := l.paired(2)
	a, b := all[0], all[1]
	for i, x := range all { // one after the other, while they run
		x.move([]string{"10.96.0.11", "10.96.0.12"}[i])
		all[1-i].shows(x.addr)
		together("first", a, b)
	}
	a.off()
	b.off()
	a.move("10.96.5.1")
	b.move("10.96.5.2")
	a.on()
	b.on()
	together("first", a, b)
	c := l.add()
	c.move("10.96.5.3")
	b.write("second").admit(c)
	together("second", a, b, c)
	for i, x := range l.boxes { // all at once, while they run
		x.move([]string{"10.96.6.3", "10.96.6.1", "10.96.6.2"}[i])
	}
	a.shows(b.addr, c.addr)
	together("second", a, b, c)
}

func reimaged(l *lab) {
	all := l.paired(2)
	all[1].reimage()
	all[0].admit(all[1])
	together("first", all...)
	all[0].admit(l.add())
	together("first", l.boxes...)
	all[0].reimage()
	all[1].write("second").admit(all[0])
	together("second", l.boxes...)
}

// The inviter loses its power before it says yes, and then right after it.
func inviterDies(l *lab) {
	a, b := l.add().write("of box1"), l.add().write("of box2")
	code, _ := a.invite()
	joined := b.typeCode(code).begin("Join")
	a.asked(b).off()
	a.on()
	joined().says("new code")
	b.holds("of box2")

	a.admit(b)
	a.off()
	b.shows("This machine is not working").unpair().says("on its own again")
	b.holds("of box2")
	a.on()
	a.holds("of box1").admit(b)
	together("of box1", a, b)
}

func unpairing(l *lab) {
	a, b, c := l.add().write("of box1"), l.add().write("of box2"), l.add().write("of box3")
	a.invite()
	a.unpair().says("on its own again")
	a.holds("of box1").admit(b, c)
	together("of box1", a, b, c)
	c.unpair().says("on its own again")
	c.holds("of box3")
	b.write("shared")
	a.unpair().says("on its own again")
	a.holds("")
	b.holds("shared").unpair().says("the only copy")
	b.admit(c)
	together("shared", b, c)
	c.unpair().says("on its own again")
	c.holds("of box3")
}

// Boxes from one image have one host name.
func oneName(l *lab) {
	a, b := l.add("acme"), l.add("acme")
	a.write("first").admit(b)
	b.holds("first").changeSecret().says("The secret is changed")
	a.off()
	b.takeOver().write("second")
	a.on()
	a.holds("second")
}

// The box with the vote loses its power, and returns after the other one has gone on alone.
func burnt(l *lab) {
	all := l.paired(2)
	a, b := all[0], all[1]
	b.visit("/take-over").says("no need to go on alone")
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
	a.shows("Remove it").write("second").visit("/take-over").says("no need to go on alone")
	a.home("Remove it", "Remove box3").says("off the list")
	b.again("/", "two machines", func() bool { return b.note() == "second" && !b.has("box3") })
	c.on()
	together("second", a, b, c)
}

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
	a.shows("different secrets")
	b.admit(a)
	a.shows("This machine has stopped").giveUp() // it has run on meanwhile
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
