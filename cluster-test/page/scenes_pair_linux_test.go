package page

import (
	"bytes"
	"os"
	"os/exec"
	"strings"

	"github.com/quorate/quorate/node"
)

func pairAndRestore(l *lab) {
	const note = `"><b>Zoë's</b> {{.}} &amp;`
	a, b := l.add(), l.add(`<i>box2`)
	a.write(note).admit(b)
	together(note, a, b)
	backup := b.backup()
	b.write("a mistake")
	a.restore(backup).says("The backup is restored")
	b.holds(note)

	file, _ := os.ReadFile(b.home().screen.save("Save a report for support"))
	if r, err := node.ReadReport(bytes.NewReader(file), int64(len(file))); err != nil || len(r.Machines) != 2 {
		l.t.Errorf("the report has %+v: %v", r.Machines, err)
	}
}

// Codes that are mistyped, used twice or replaced; a stranger who was first; a box with data.
func codes(l *lab) {
	a := l.add().write("of box1")
	b := l.add().write("of box2")
	stranger := l.add("stranger")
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
	first().says("denied")
	b.typeCode(code).press("Join").says("Make a new code")
	b.holds("of box2")

	replaced, _ := a.invite()
	code, _ = a.invite()
	b.typeCode(replaced).press("Join").says("code", "Type a code from another machine")
	a.admitBy(" "+strings.ToLower(strings.NewReplacer("-", " ", "0", "O", "1", "l").Replace(code))+" ", b)
	together("of box1", a, b)
	l.kept(held)
	stranger.typeCode(code).press("Join").says("The invitation is no longer valid")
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
	b.typeCode(code).press("Join").says("The invitation is no longer valid")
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
	a := l.add().write("of box1")
	b := l.add().write("of box2")
	c := l.add().write("of box3")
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
