//go:build full

package recipes

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/recipes/internal/backlog"
	"github.com/quorate/quorate/recipes/internal/session"
)

// Stored formats. All processes of a cluster must agree on them across versions, so a line of testdata changes only
// with a new format version.

var update = flag.Bool("update", false, "write the golden files")

func golden(t *testing.T, name, got string) {
	t.Helper()
	path := filepath.Join("testdata", name)
	if *update {
		if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if got != string(want) {
		t.Errorf("%s: the format changed\n got: %s\nwant: %s", name, got, want)
	}
}

// Every process of a cluster must agree on these, also across versions.
func TestKeysGolden(t *testing.T) {
	var b strings.Builder
	for _, name := range []string{"backup", "a/b", "a%2Fb", "a b", "..", "-x", "größe", "\xff\x00", "x?y#z&", strings.Repeat("n", session.MaxName)} {
		b.WriteString(session.Lock.Prefix(name) + session.ClaimID(0x694d8a1b2c3d4e5f, 12) + "\n")
	}
	b.WriteString(session.Semaphore.Prefix("a/b") + session.ClaimID(0x694d8a1b2c3d4e5f, 12) + "\n" + session.Semaphore.LimitKey("a/b") + "\n")
	b.WriteString(session.VoidRoot + session.ClaimID(0x694d8a1b2c3d4e5f, 12) + "\n" + session.QuorumCheckKey + "\n")
	golden(t, "keys.txt", b.String())
}

func TestClaimGolden(t *testing.T) {
	golden(t, "claim.json", session.Value{Version: session.Version, Owner: "box1:4711", Since: time.Unix(1767225600, 1e6).UTC()}.Encode())
	golden(t, "claim-node.json", session.Value{
		Version: session.Version,
		Node:    "694d8a1b2c3d4e5f",
		Owner:   "box1:4711",
		Since:   time.Unix(1767225600, 1e6).UTC(),
	}.Encode())
}

func TestLimitGolden(t *testing.T) {
	golden(t, "limit.json", session.Limit{N: 3, Held: 4711}.Encode())
}

func TestCandidateGolden(t *testing.T) {
	v := session.Value{Version: session.Version, Owner: "box1:4711", Value: "10.0.0.1", Priority: -2, Successor: 99, StepDownBy: "box2:1"}
	golden(t, "candidate.json", v.Encode()+"\n")
	golden(t, "candidate-key.txt", session.Election.Prefix("a/b")+session.ClaimID(0x694d8a1b2c3d4e5f, 12)+"\n")
}

func TestInstanceGolden(t *testing.T) {
	full := Instance{
		Service:    "mail",
		ID:         "box1",
		Addr:       "10.0.0.1:25",
		Zone:       "rack-7",
		Weight:     3,
		Metadata:   map[string]string{"version": "2", "cores": "8"},
		NotServing: true,
	}
	minimal := Instance{Service: "mail", ID: "box2", Addr: "10.0.0.2:25", Weight: 1}
	agent := Instance{
		Service: "mail",
		ID:      "box3",
		Addr:    NoAddr,
		Weight:  1,
		Applied: map[string]Applied{"limits": {Version: 17, Write: "W"}, "routes": {Version: 3, Write: "X", Error: "line 12"}},
	}
	golden(t, "instance.json", full.encode()+"\n"+minimal.encode()+"\n"+agent.encode()+"\n")
	even := Instance{Service: "mail", ID: "box4", Addr: "10.0.0.4:25", Weight: 1, EvenShares: true, Node: "694d8a1b2c3d4e5f", NotServing: true, Why: "no paper"}
	golden(t, "instance-even.json", even.encode()+"\n")
	for _, in := range []Instance{full, minimal, agent, even} {
		if got, ok := decodeInstance("mail", "1f.1", []byte(in.encode())); !ok || !got.equal(in) {
			t.Errorf("read back: %+v, want %+v", got, in)
		}
	}
}

// The file fixes the hash function too, since instances of different versions compare its results.
func TestKeyHashGolden(t *testing.T) {
	in := Instance{Service: "pollers", ID: "box1", Addr: NoAddr, Weight: 1, EvenShares: true}
	var lines string
	for _, keys := range [][]string{nil, {"s01", "s02", "größe"}} {
		value := in.encodeWith(internalFields{keyHash: hashKeys(keys)})
		lines += value + "\n"
		if got, internal, ok := decodeAllFields("pollers", "1f.1", []byte(value)); !ok || !got.equal(in) || internal.keyHash != hashKeys(keys) || internal.keyHash == 0 {
			t.Errorf("read back: %+v, %+v", got, internal)
		}
	}
	golden(t, "instance-key-hash.json", lines)
}

func TestInternalFieldsGolden(t *testing.T) {
	value := Instance{ID: "box1", Addr: NoAddr, Weight: 1}.encodeWith(internalFields{randomID: true, tables: []string{"cameras", "kiosks"}})
	if _, internal, ok := decodeAllFields("pollers", "1f.1", []byte(value)); !ok || !internal.randomID || len(internal.tables) != 2 {
		t.Errorf("read back: %+v", internal)
	}
	golden(t, "instance-tables.json", value+"\n")
}

func TestDrainGolden(t *testing.T) {
	order := drainOrder{Version: drainOrderVersion, Places: []instancePlace{{Node: "694d8a1b2c3d4e5f", Addr: "10.0.0.4:25"}}}
	in := Instance{Service: "mail", ID: "box4", Addr: "10.0.0.4:25", Weight: 1, NotServing: true, DrainedAs: []string{"box4"}}
	golden(t, "drain.txt", drainPrefix("mail/in")+"box4 "+order.encode()+"\n"+in.encode()+"\n")
}

func TestItemGolden(t *testing.T) {
	s := backlog.State{Version: backlog.Version, Owner: "694d8a1b2c3d4e5f.12", Attempt: 2, Delay: 1500, At: 1767225600000, Slot: 3, Why: "no luck"}
	l := backlog.Label{ID: "order-4711", Priority: -1, Key: "customer-7", Since: 1767225600000}
	full := string(backlog.Encode(s, l, []byte(`{"to":"a@example.org"}`)))
	golden(t, "item.txt", full+"\n\n"+
		string(backlog.Encode(backlog.State{Version: backlog.Version}, backlog.Label{Strict: true}, []byte("7")))+"\n\n"+
		string(backlog.Encode(backlog.State{Version: backlog.Version}, backlog.Label{Large: true}, nil))+"\n")
	gs, gl, payload, ok := backlog.Decode([]byte(full))
	if !ok || gs != s || gl != l || string(payload) != `{"to":"a@example.org"}` {
		t.Errorf("read back: %+v, %+v, %s, %v", gs, gl, payload, ok)
	}
}

func TestItemIDGolden(t *testing.T) {
	var b strings.Builder
	for _, p := range []int{0, 5, -5} {
		b.WriteString(backlog.NewID(p, 4711, false, "9c01b5e2d477", 7) + "\n" + backlog.NewID(p, 4711, true, "9c01b5e2d477", 7) + "\n")
	}
	golden(t, "item-id.txt", b.String())
}

func TestCutGolden(t *testing.T) {
	c := backlog.NewCut()
	c.Generation = 2
	last := &backlog.Item{Rev: 4711, Ref: "694d8a1b2c3d4e5f-0000000007"}
	golden(t, "cut.json", c.EncodeOpened(last, false)+"\n"+c.EncodeOpened(last, true)+"\n")
}
