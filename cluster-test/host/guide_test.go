package host

import (
	"os"
	"slices"
	"testing"
)

func TestBlocks(t *testing.T) {
	got := Blocks("# Title\n\nOn every machine,\nas root:\n\n```sh\na\n\n  b\n```\n\nIt is\n\nso.\n```ini\n# x.service: y\n```\n")
	want := []Block{{"sh", "On every machine, as root:", "a\n\n  b\n"}, {"ini", "so.", "# x.service: y\n"}}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if text, err := File(got, "x.service"); err != nil || text != want[1].Code {
		t.Errorf("x.service is %q, %v", text, err)
	}
	if _, err := File(got, "y.service"); err == nil {
		t.Error("there is a y.service")
	}
	if _, err := (Block{Lang: "sh", Intro: "Somewhere:"}).Place(); err == nil {
		t.Error("it knows where somewhere is")
	}
}

// TestGuide: every block of the real guide says where it is run, in the order in
// which a person needs them.
func TestGuide(t *testing.T) {
	text, err := os.ReadFile("../../systemd/README.md")
	if err != nil {
		t.Fatal(err)
	}
	var places []Place
	for _, b := range Blocks(string(text)) {
		p, err := b.Place()
		if err != nil {
			t.Error(err)
		}
		if p != Nowhere {
			places = append(places, p)
		}
	}
	if want := []Place{Everywhere, Once, Everywhere, InTurn}; !slices.Equal(places, want) {
		t.Errorf("the guide's commands are run at %v, want %v", places, want)
	}
}

func TestPlan(t *testing.T) {
	const want = `ip netns add ctrun-7-hub
ip -n ctrun-7-hub link add switch type bridge
ip -n ctrun-7-hub link set switch up
ip netns add ctrun-7-1
ip -n ctrun-7-hub link add port1 type veth peer name eth0 netns ctrun-7-1
ip -n ctrun-7-hub link set port1 master switch up
ip -n ctrun-7-1 link set lo up
ip -n ctrun-7-1 addr add 10.97.0.1/24 dev eth0
ip -n ctrun-7-1 link set eth0 up
`
	if got := (plan{id: "ctrun-7", hosts: 1}).script(); got != want {
		t.Errorf("got\n%s", got)
	}
}

func TestWriter(t *testing.T) {
	w := &Writer{Prefix: "p/"}
	for _, line := range []string{`{"N":1,"Begun":1,"Ended":200}`, `{"N":2,"Begun":1000,"Ended":2000001000,"Error":"no quorum"}`, `{"N":3,"Begun":1,"Ended":900}`, `{"N":4,"Be`} {
		w.note([]byte(line))
	}
	writes, failed, slowest := w.Seen()
	if writes != 3 || !slices.Equal(failed, []string{"p/2: no quorum"}) || slowest.Seconds() != 2 {
		t.Errorf("%d writes, %q, %v", writes, failed, slowest)
	}
	if lost := w.Lost(map[string]bool{"p/1": true}); !slices.Equal(lost, []string{"p/3"}) {
		t.Errorf("lost are %q", lost)
	}
}
