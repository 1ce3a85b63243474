package page

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"
)

// What a customer does on the page of a box.

// A screen shows one page. Links, buttons and fields are named by the beginning of their text.
type screen interface {
	open(url string)
	press(label string) (wait func() error) // wait returns when the next page is there
	tick(label string)
	fill(label, text string)
	choose(file string)
	save(label string) (file string)
	shown() shown
	picture(file string)
}

// shown is what is on a screen.
type shown struct {
	Text    string
	Details string  // for support
	Note    *string // nil if the page has no such field
	Code    string
	Link    string
	Width   int
}

// visit opens a page, as from a bookmark.
func (b *box) visit(path string) *box {
	b.t.Helper()
	b.screen.open(b.url + path)
	return b.seen()
}

// home opens the overview, and then presses those links or buttons.
func (b *box) home(labels ...string) *box {
	b.t.Helper()
	return b.visit("/").press(labels...)
}

// press clicks links or buttons, and waits for the page that follows each.
func (b *box) press(labels ...string) *box {
	b.t.Helper()
	for _, label := range labels {
		b.begin(label)()
	}
	return b
}

// begin clicks a link or a button. Its result waits for the next page.
func (b *box) begin(label string) (wait func() *box) {
	b.t.Helper()
	b.says(label)
	loaded := b.screen.press(label)
	return func() *box {
		b.t.Helper()
		if err := loaded(); err != nil {
			b.t.Fatalf("%s: press %q: %v", b.name, label, err)
		}
		return b.seen()
	}
}

func (b *box) tick(label string) *box {
	b.t.Helper()
	b.says(label).screen.tick(label)
	return b
}

func (b *box) fill(label, text string) *box {
	b.t.Helper()
	b.says(label).screen.fill(label, text)
	return b
}

// forOperators finds words that a customer cannot use. They belong into the details for support.
var forOperators = regexp.MustCompile(`(?i)\bpeer \w+|--\w+|\b(quorum|voters?|learners?|raft|gossip|etcd|roster|RPC)\b`)

// seen checks each page that the customer sees.
func (b *box) seen() *box {
	b.t.Helper()
	b.page = b.screen.shown()
	if b.read[b.page.Text] {
		return b
	}
	b.read[b.page.Text] = true
	if b.page.Width > phone {
		b.t.Errorf("%s: the page is %d pixels wide:\n%s", b.name, b.page.Width, b.page.Text)
	}
	if word := forOperators.FindString(b.page.Text); word != "" { // no failure: which problems show for a moment is a matter of timing
		b.t.Logf("%s says %q to a customer:\n%s", b.name, word, b.page.Details)
	}
	if *pictures != "" {
		name := filepath.Join(*pictures, fmt.Sprintf("%s-%02d", filepath.Base(b.t.Name()), len(b.read)))
		b.screen.picture(name + ".png")
		if err := os.WriteFile(name+".txt", []byte(b.page.Text+"\n"+b.page.Details+"\n"), 0o644); err != nil {
			b.t.Fatal(err)
		}
	}
	return b
}

// says demands these texts of the page that is open.
func (b *box) says(texts ...string) *box {
	b.t.Helper()
	if !b.has(texts...) {
		b.t.Fatalf("%s does not say %q:\n%s\n%s", b.name, texts, b.page.Text, b.page.Details)
	}
	return b
}

func (b *box) has(texts ...string) bool {
	for _, text := range texts {
		if !strings.Contains(b.page.Text, text) {
			return false
		}
	}
	return true
}

// again opens the page at path until done returns true. It loads the page only when that has changed,
// since a browser needs much more of the processor than the boxes do.
func (b *box) again(path, what string, done func() bool) *box {
	b.t.Helper()
	const reloadInterval = 2 * time.Second // the browser may have caught a state that no poll has seen
	var last string
	var visited time.Time
	for end := time.Now().Add(patience); ; time.Sleep(200 * time.Millisecond) {
		if now := b.source(path); now != last || now == "" || time.Since(visited) > reloadInterval {
			b.visit(path)
			if done() {
				return b
			}
			last, visited = now, time.Now()
		}
		if time.Now().After(end) {
			b.t.Fatalf("%s never showed %s:\n%s\n%s", b.name, what, b.page.Text, b.page.Details)
		}
	}
}

func (b *box) source(path string) string {
	r, err := http.Get(b.url + path)
	if err != nil {
		return ""
	}
	defer r.Body.Close()
	text, _ := io.ReadAll(r.Body)
	return string(text)
}

// shows waits until the overview has these texts.
func (b *box) shows(texts ...string) *box {
	b.t.Helper()
	return b.again("/", fmt.Sprintf("%q", texts), func() bool { return b.has(texts...) })
}

func (b *box) write(note string) *box {
	b.t.Helper()
	b.until("a saved note", func() bool { // a write may fail when a leader has just died
		return !b.shows("Save the note").fill("Note", note).press("Save the note").has("may not have been saved")
	})
	return b.holds(note)
}

// holds waits until the box works, and has that note.
func (b *box) holds(note string) *box {
	b.t.Helper()
	return b.again("/", fmt.Sprintf("the note %q", note), func() bool { return b.note() == note })
}

func (b *box) note() string {
	if b.page.Note == nil {
		return "(it does not work)"
	}
	return *b.page.Note
}

// invite makes a new code, and returns it and its long form.
func (b *box) invite() (code, link string) {
	b.t.Helper()
	b.home("Invite a machine", "Make a new code").says("Type this code there")
	return b.page.Code, b.page.Link
}

// typeCode fills in the form, and leaves it to the caller to press Join.
func (b *box) typeCode(code string) *box {
	b.t.Helper()
	return b.home("Type a code").fill("Code", code).tick("Replace the data")
}

// asked waits until the page asks whether that box may join.
func (b *box) asked(by *box) *box {
	b.t.Helper()
	return b.again("/invite", "the question", func() bool { return b.has("A machine has typed the code", by.name) })
}

// admit lets the boxes in, one after the other.
func (b *box) admit(others ...*box) {
	b.t.Helper()
	for _, o := range others {
		code, _ := b.invite()
		b.admitBy(code, o)
	}
}

func (b *box) admitBy(code string, o *box) {
	b.t.Helper()
	joined := o.typeCode(code).begin("Join")
	b.asked(o).says(o.addr).press("Yes")
	joined().says("The code is accepted")
}

// together waits until all is well on these boxes, each lists just these, and all have the note.
func together(note string, all ...*box) {
	all[0].t.Helper()
	spare := len(all)
	if spare < 3 { // the only vote is needed
		spare--
	}
	for _, b := range all {
		b.again("/", fmt.Sprintf("that all is well with %d machines and the note %q", len(all), note), func() bool {
			return b.has("All is well") && !b.has("does not answer") && b.note() == note &&
				strings.Count(b.page.Text, ": works.") == len(all) && strings.Count(b.page.Text, "The others go on") == spare
		})
	}
}

// paired returns n new boxes that work together, and have the note "first". Of two, the first has the vote.
func (l *lab) paired(n int) []*box {
	l.t.Helper()
	for range n {
		l.add()
	}
	l.boxes[0].write("first").admit(l.boxes[1:]...)
	together("first", l.boxes...)
	return l.boxes
}

// offered waits until the page offers to go on without the lost boxes.
func (b *box) offered() *box {
	b.t.Helper()
	return b.shows("A machine is broken for good").again("/take-over", "the offer to go on", func() bool { return b.has("I have pulled") })
}

func (b *box) takeOver() *box {
	b.t.Helper()
	return b.offered().says("very last entries may be lost").tick("I have pulled").press("Go on").says("now works without")
}

func (b *box) giveUp() *box {
	b.t.Helper()
	return b.press("Use the other").tick("I give up").press("Use the other").says("Done")
}

// backup saves a backup, and returns its path.
func (b *box) backup() string {
	b.t.Helper()
	return b.home().screen.save("Save a backup")
}

func (b *box) restore(path string) *box {
	b.t.Helper()
	b.home("Restore a backup").screen.choose(path)
	return b.press("Restore")
}

func (b *box) unpair() *box {
	b.t.Helper()
	return b.home("Unpair this machine").tick("Unpair").press("Unpair")
}

func (b *box) changeSecret(without ...*box) *box {
	b.t.Helper()
	b.home("Change the secret")
	for _, o := range without {
		b.tick("Shut out " + o.name)
	}
	return b.press("Change the secret")
}
