package tree

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/quorate/quorate/zookeeper/internal/wire"
)

var open = openACL.Grants()

func grant(rights wire.Rights, scheme, id string) []wire.Grant {
	return []wire.Grant{{Rights: rights, Identity: wire.Identity{Scheme: scheme, ID: id}}}
}

// item and the functions below build the items of session 1, through connection 1.
func item(op wire.Op, body wire.Writer) Item { return Item{1, 1, op, body} }
func create(path string, m mode) Item        { return createWith(path, m, open) }
func createWith(path string, m mode, acl []wire.Grant) Item {
	return item(wire.Create, wire.Writer{}.Text(path).Bytes(nil).Grants(acl).Int32(int32(m)))
}
func createContainer(path string) Item { return item(wire.CreateContainer, create(path, 4).Body) }
func createTTL(path string, ttl int64) Item {
	return item(wire.CreateTTL, wire.Writer(create(path, persistentTTL).Body).Int64(ttl))
}
func set(path, data string, version int32) Item {
	return item(wire.SetData, wire.Writer{}.Text(path).Text(data).Int32(version))
}
func setACL(path string, acl []wire.Grant, version int32) Item {
	return item(wire.SetACL, wire.Writer{}.Text(path).Grants(acl).Int32(version))
}
func remove(path string, version int32) Item {
	return item(wire.Delete, wire.Writer{}.Text(path).Int32(version))
}
func check(path string, version int32) Item { return item(wire.Check, remove(path, version).Body) }
func auth(digest string) Item               { return item(wire.Auth, wire.Writer{}.Text(digest)) }
func reap(path string) Item                 { return Item{Op: OpReap, Body: wire.Writer{}.Text(path)} }
func multi(parts ...Item) Item {
	var w wire.Writer
	for _, p := range parts {
		w = append(w.Part(p.Op), p.Body...)
	}
	return item(wire.Multi, w.NoMoreParts())
}

func hello(session int64) wire.Handshake {
	return wire.Handshake{Session: session, Password: []byte("secret"), Timeout: 4000}
}

// A fixture is a tree with session 1, whose clock is its revision.
type fixture struct {
	*Tree
	revision, limit int64
}

func newFixture() *fixture {
	b := &fixture{Tree: New(), limit: 1 << 20}
	b.do(Open(hello(1), 1, 7, "10.0.0.1"))
	return b
}

// do applies an entry, and returns the result of its last item.
func (b *fixture) do(items ...Item) (last Result) {
	b.revision++
	b.Apply(b.revision, Entry{Time: b.revision, Limit: b.limit, Items: items}, func(_ int, r Result) { last = r })
	return last
}

// dump describes all of a tree but its counters.
func dump(t *Tree) string {
	var lines []string
	for path, n := range t.Walk("/") {
		lines = append(lines, fmt.Sprintf("%q %q %v %v %v %d", path, n.data, n.data == nil, n.acl.Grants(), n.Stat(), n.ttl))
	}
	for s := range t.Sessions() {
		lines = append(lines, fmt.Sprint(s.ID, s.Conn, s.Lease, s.Timeout, s.password, s.identities, s.Ephemerals()))
	}
	slices.Sort(lines)
	return fmt.Sprint(strings.Join(lines, "\n"), "\n", len(t.znodes), t.size, slices.Sorted(maps.Keys(t.expiring)))
}

func TestCodes(t *testing.T) {
	a, mine := create("/a", persistent), grant(wire.MayAll, "auth", "")
	for name, c := range map[string]struct {
		items []Item
		want  wire.Code
	}{
		"no parent":               {[]Item{create("/a/b", persistent)}, wire.NoNode},
		"twice":                   {[]Item{a, a}, wire.NodeExists},
		"the root":                {[]Item{create("/", persistent)}, wire.NodeExists},
		"a relative path":         {[]Item{create("a", persistent)}, wire.BadArguments},
		"a slash at the end":      {[]Item{a, create("/a/", persistent)}, wire.BadArguments},
		"a slash before a number": {[]Item{a, create("/a/", sequential)}, wire.OK},
		"two dots":                {[]Item{create("/..", persistent)}, wire.BadArguments},
		"no UTF-8":                {[]Item{create("/\xff", persistent)}, wire.BadArguments},
		"an unknown mode":         {[]Item{create("/a", 7)}, wire.BadArguments},
		"a TTL of nothing":        {[]Item{createTTL("/a", 0)}, wire.BadArguments},
		"below an ephemeral":      {[]Item{create("/a", ephemeral), create("/a/b", persistent)}, wire.EphemeralParent},
		"delete a parent":         {[]Item{a, create("/a/b", persistent), remove("/a", -1)}, wire.NotEmpty},
		"delete the root":         {[]Item{remove("/", -1)}, wire.BadArguments},
		"delete another version":  {[]Item{a, remove("/a", 1)}, wire.BadVersion},
		"set the right version":   {[]Item{a, set("/a", "x", 0), set("/a", "y", 1)}, wire.OK},
		"set an old version":      {[]Item{a, set("/a", "x", 0), set("/a", "y", 0)}, wire.BadVersion},
		"set the list of servers": {[]Item{set(ConfigPath, "x", -1)}, wire.NoAuth},
		"an empty ACL":            {[]Item{createWith("/a", persistent, nil)}, wire.InvalidACL},
		"SASL":                    {[]Item{createWith("/a", persistent, grant(wire.MayAll, "sasl", "me"))}, wire.InvalidACL},
		"auth without a digest":   {[]Item{createWith("/a", persistent, mine)}, wire.InvalidACL},
		"my digest":               {[]Item{auth("u:h"), createWith("/a", persistent, mine), set("/a", "x", -1)}, wire.OK},
		"another digest": {
			[]Item{auth("u:h"), createWith("/a", persistent, grant(wire.MayAll, "digest", "u:i")), set("/a", "x", -1)},
			wire.NoAuth,
		},
		"a digest that comes later": {
			[]Item{createWith("/a", persistent, grant(wire.MayAll, "digest", "u:h")), set("/a", "x", -1), auth("u:h"), set("/a", "x", -1)},
			wire.OK,
		},
		"a digest of a past connection": {
			[]Item{auth("u:h"), createWith("/a", persistent, mine), set("/a", "x", -1), Move(hello(1), 1, 1, ""), set("/a", "x", -1)},
			wire.NoAuth,
		},
		"my network":                   {[]Item{createWith("/a", persistent, grant(wire.MayAll, "ip", "10.0.0.0/8")), set("/a", "x", -1)}, wire.OK},
		"another network":              {[]Item{createWith("/a", persistent, grant(wire.MayAll, "ip", "10.0.1.0/24")), set("/a", "x", -1)}, wire.NoAuth},
		"too many bits":                {[]Item{createWith("/a", persistent, grant(wire.MayAll, "ip", "10.0.0.0/33"))}, wire.InvalidACL},
		"a new ACL counts at once":     {[]Item{a, setACL("/a", grant(wire.MayRead, "world", "anyone"), 0), set("/a", "x", -1)}, wire.NoAuth},
		"cut short":                    {[]Item{item(wire.Create, a.Body[:9])}, wire.Malformed},
		"after the end":                {[]Item{Expire(1), a}, wire.SessionExpired},
		"after a move":                 {[]Item{Move(hello(1), 2, 1, ""), a}, wire.SessionMoved},
		"a move that was overtaken":    {[]Item{Move(hello(1), 2, 1, ""), Move(hello(1), 3, 1, "")}, wire.SessionMoved},
		"a move with another password": {[]Item{Move(wire.Handshake{Session: 1, Password: []byte("guess")}, 2, 1, "")}, wire.SessionExpired},
	} {
		if got := newFixture().do(c.items...).Code; got != c.want {
			t.Errorf("%s: code %d, want %d", name, got, c.want)
		}
	}
}

func TestEachWriteHasAZxidOfItsOwn(t *testing.T) {
	b := newFixture()
	b.do(create("/a", persistent), multi(create("/b", persistent), create("/c", persistent)))
	b.do(create("/d", persistent))
	zxid := func(path string) int64 { return b.At(path).czxid }
	if !(zxid("/a") < zxid("/b") && zxid("/b") == zxid("/c") && zxid("/c") < zxid("/d")) {
		t.Errorf("zxids: %d, the multi %d and %d, then %d", zxid("/a"), zxid("/b"), zxid("/c"), zxid("/d"))
	}
}

func TestTheEndOfASessionShowsInTheParent(t *testing.T) {
	b := newFixture()
	b.do(create("/a", persistent), create("/a/n", ephemeralSequential), create("/a/n", ephemeralSequential))
	end := b.do(Expire(1))
	if got := b.At("/a").Stat(); got.Pzxid != b.Zxid() || got.Cversion != 4 || got.Children != 0 {
		t.Errorf("the parent has %+v at zxid %d", got, b.Zxid())
	}
	if len(end.Events) != 4 || end.Events[0].Path != "/a/n0000000000" || end.EvictedConn != 1 {
		t.Errorf("the end: %+v", end)
	}
	if got := b.do(Open(hello(1), 1, 8, ""), create("/a/n", sequential)); wire.NewReader(got.Response).Text() != "/a/n0000000002" {
		t.Errorf("the next number: %q", got.Response)
	}
}

func TestAMultiThatFailsLeavesNothing(t *testing.T) {
	b := newFixture()
	b.do(create("/a", persistent), create("/e", ephemeral), createContainer("/c"))
	before := dump(b.Tree)
	got := b.do(multi(create("/a/x", ephemeralSequential), set("/a", "data", -1), remove("/e", -1),
		remove("/c", -1), create("/c", persistent), check("/a", 0), remove("/c", -1)))
	want := wire.Writer{}.FailedPart(0).FailedPart(0).FailedPart(0).FailedPart(0).FailedPart(0).
		FailedPart(wire.BadVersion).FailedPart(wire.Skipped).NoMoreParts()
	if got.Code != wire.OK || string(got.Response) != string(want) || len(got.Events) > 0 {
		t.Errorf("result %+v", got)
	}
	if after := dump(b.Tree); after != before {
		t.Errorf("before:\n%s\nafter:\n%s", before, after)
	}
}

func TestAFullTreeStillShrinks(t *testing.T) {
	b := newFixture()
	b.do(create("/a", persistent), set("/a", "long data", -1))
	b.limit = 0
	for _, it := range []Item{create("/b", persistent), set("/a", "longer data", -1), setACL("/a", grant(wire.MayAll, "digest", "a long name:hash"), -1)} {
		if got := b.do(it); got.Code != wire.SystemError || !got.Full {
			t.Errorf("operation %d: %+v", it.Op, got)
		}
	}
	for _, it := range []Item{set("/a", "less", -1), remove("/a", -1)} {
		if got := b.do(it); got.Code != wire.OK {
			t.Errorf("operation %d: %+v", it.Op, got)
		}
	}
}

func TestReapRechecksZnode(t *testing.T) {
	b := newFixture()
	b.do(createContainer("/new"), createContainer("/empty"), createContainer("/again"), createTTL("/old", 5), createTTL("/set", 5))
	b.do(create("/empty/x", persistent), remove("/empty/x", -1), create("/again/x", persistent), remove("/again/x", -1))
	b.revision += 10
	items := b.Reapable(b.revision)
	b.do(create("/again/x", persistent), set("/set", "x", -1))
	b.do(items...)
	if got := slices.Sorted(slices.Values(b.At("/").Children())); len(items) != 4 || fmt.Sprint(got) != "[again new set zookeeper]" {
		t.Errorf("%d items leave %v", len(items), got)
	}
}

func TestAFewBytesMakeNoHugeACL(t *testing.T) {
	b := newFixture()
	b.limit = 1 << 40
	for i := range maxDigests {
		b.do(auth(fmt.Sprintf("%0250d:h", i)))
	}
	if got := b.do(auth("one:more")); got.Code != wire.AuthFailed {
		t.Errorf("one more digest: %d", got.Code)
	}
	var acl []wire.Grant
	for i := range 1000 {
		acl = append(acl, grant(wire.Rights(i), "auth", "")...)
	}
	if got := b.do(createWith("/a", persistent, acl)); got.Code != wire.InvalidACL {
		t.Errorf("code %d, and the tree has %d bytes", got.Code, b.Size())
	}
}

func TestNewerFormatIsNotCorruption(t *testing.T) {
	entry := Entry{Items: []Item{create("/a", persistent)}}.Encode()
	for _, stored := range []struct {
		bytes  []byte
		decode func([]byte) error
	}{
		{entry, func(b []byte) error { _, err := DecodeEntry(b); return err }},
		{newFixture().Encode(), func(b []byte) error { _, err := Decode(bytes.NewReader(b)); return err }},
	} {
		for n := range stored.bytes {
			if err := stored.decode(stored.bytes[:n]); !errors.Is(err, ErrCorrupt) {
				t.Fatalf("the first %d bytes: %v", n, err)
			}
		}
		stored.bytes[3]++
		if !errors.Is(stored.decode(stored.bytes), ErrFormat) {
			t.Errorf("the next format: %v", stored.decode(stored.bytes))
		}
	}
}

func TestZxidsContinueAboveImport(t *testing.T) {
	for _, zxid := range []int64{3, 7 << 32} {
		old, b := newFixture(), &fixture{Tree: New(), revision: 100, limit: 1 << 20}
		b.Replace(old.Tree, b.revision, zxid)
		b.do(Open(hello(1), 1, 7, ""))
		if b.Zxid() <= max(zxid, old.Zxid()) {
			t.Errorf("zxid %d after %d and %d", b.Zxid(), zxid, old.Zxid())
		}
	}
}

// FuzzApply checks that no entry panics, and that a tree restored from a checkpoint behaves like the original.
func FuzzApply(f *testing.F) {
	for _, e := range randomLog(1, 20) {
		f.Add(e.Encode())
	}
	f.Fuzz(func(t *testing.T, stored []byte) {
		e, err := DecodeEntry(stored)
		if err != nil {
			return
		}
		one, other := newFixture(), newFixture()
		one.limit, other.limit = e.Limit, e.Limit
		for _, it := range e.Items {
			if other.Tree, err = Decode(bytes.NewReader(other.Encode())); err != nil {
				t.Fatal(err)
			}
			if a, b := one.do(it), other.do(it); fmt.Sprint(a) != fmt.Sprint(b) || one.Checksum() != other.Checksum() || dump(one.Tree) != dump(other.Tree) {
				t.Fatalf("after %v the trees differ:\n%s\n\n%s", it, dump(one.Tree), dump(other.Tree))
			}
		}
	})
}

// FuzzCheckpoint checks that no entry panics on a tree that Decode has accepted.
func FuzzCheckpoint(f *testing.F) {
	b, log := newFixture(), randomLog(2, 6)
	for _, e := range log[:3] {
		b.do(e.Items...)
	}
	f.Add(b.Encode())
	f.Fuzz(func(t *testing.T, stored []byte) {
		tree, err := Decode(bytes.NewReader(stored))
		if err != nil {
			return
		}
		b := &fixture{Tree: tree, limit: 1 << 20}
		for _, e := range log[3:] {
			b.do(e.Items...)
		}
		b.do(b.Reapable(1 << 50)...)
		for _, s := range slices.SortedFunc(b.Sessions(), func(a, b *Session) int { return cmp.Compare(a.ID, b.ID) }) {
			b.do(Expire(s.ID))
		}
		b.Encode()
	})
}
