package main

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"time"
)

const theirs, ours = 0, 1

// A comparison has each session twice, at the ZooKeeper and at one of the nodes.
type comparison struct {
	dice
	servers [2][]string
	twins   []*twin          // the first has the lasting watches
	numbers [2]map[int64]int // of the sessions, since their IDs differ
	zxids   [2]map[int64]int64
	counts  map[string]int
}

type twin struct {
	clients [2]client

	// The watches that a client would set again after a move.
	data, absent, children map[string]bool
	lasting, recursive     []string
}

// A frame is an answer or an event, without what may differ. Its zxids must only correspond.
type frame struct {
	text  string
	zxids []int64
}

func (r run) compare(ctx context.Context, seed uint64, rounds int) error {
	zk, err := r.startZooKeeper(ctx, 1)
	if err != nil {
		return err
	}
	port, nodes, err := r.startNodes(ctx, "64MiB")
	if err != nil {
		return err
	}
	c := &comparison{
		dice: dice{Rand: rand.New(rand.NewPCG(seed, 0))}, servers: [2][]string{zk.addresses, port.addresses},
		numbers: [2]map[int64]int{{0: 0}, {0: 0}}, zxids: [2]map[int64]int64{{}, {}}, counts: map[string]int{},
	}
	if err := c.play(ctx, rounds); err != nil {
		return fmt.Errorf("seed %d, after %d requests: %w", seed, c.counts["requests"], err)
	}
	say("no difference with seed %d: %v", seed, c.counts)

	said, err := output(ctx, r.peer, "app", "import", "copy", "--zookeeper", zk.addresses[0], "--digest", "u0:p", "--digest", "u1:p", "--socket", nodes[0].Socket())
	if err != nil {
		return fmt.Errorf("%w: %w", errWrong, err)
	}
	say("%s", strings.TrimSpace(said))
	shop := netip.MustParseAddrPort(port.addresses[1])
	return compareCopy(ctx, zk.addresses[0], netip.AddrPortFrom(shop.Addr(), shop.Port()+1).String())
}

func (c *comparison) play(ctx context.Context, rounds int) (err error) {
	c.twins = make([]*twin, 4)
	for i := range c.twins {
		if err := c.open(i); err != nil {
			return err
		}
	}
	first := c.twins[0]
	first.lasting, first.recursive = []string{top + "/a"}, []string{top + "/b"}
	err = c.exchange(first, false, request(opCreate, top, "", open, 0), request(opAddWatch, top+"/a", 0), request(opAddWatch, top+"/b", 1))
	for ; err == nil && rounds > 0; rounds-- {
		if err = ctx.Err(); err == nil {
			err = c.settle(false)
		}
		if err == nil {
			err = c.round(c.IntN(len(c.twins)))
		}
	}
	if err == nil {
		err = c.leave()
	}
	last := int64(-1)
	for _, zxid := range slices.Sorted(maps.Keys(c.zxids[theirs])) {
		if err == nil && c.zxids[theirs][zxid] <= last {
			err = fmt.Errorf("%w: the zxids are in another order", errWrong)
		}
		last = c.zxids[theirs][zxid]
	}
	return err
}

func (c *comparison) round(i int) error {
	t := c.twins[i]
	switch n := c.IntN(30); {
	case n == 0 && i != 0:
		if err := c.close(i); err != nil {
			return err
		}
		return c.open(i)
	case n < 3:
		return c.exchange(t, false, request(opAuth, 0, "digest", pick(&c.dice, "u0:p", "u1:p")))
	case n < 5:
		return c.move(i)
	}
	return c.exchange(t, false, c.burst(i == 0)...)
}

func (c *comparison) connect(t *twin) error {
	for side := range t.clients {
		if err := t.clients[side].connect(pick(&c.dice, c.servers[side]...)); err != nil {
			return err
		}
	}
	return nil
}

func (c *comparison) open(i int) error {
	t := &twin{data: map[string]bool{}, absent: map[string]bool{}, children: map[string]bool{}}
	c.twins[i] = t
	err := c.connect(t)
	for side, cl := range t.clients {
		c.numbers[side][cl.session] = len(c.numbers[side])
	}
	return err
}

func (c *comparison) close(i int) error {
	t := c.twins[i]
	c.twins[i] = nil
	c.counts["sessions closed"]++
	defer t.clients[theirs].sock.Close()
	defer t.clients[ours].sock.Close()
	if err := c.exchange(t, true, request(opClose)); err != nil {
		return err
	}
	return c.settle(true)
}

// leave closes all sessions, and first lets the import's user read all that is left.
func (c *comparison) leave() error {
	for i := range c.twins {
		if err := c.close(i); err != nil {
			return err
		}
	}
	return visit(c.servers[theirs][0], func(cl *client) error {
		return walk(cl, top, func(path string) error {
			if acl, err := cl.call(request(opGetACL, path)); err != nil || !mayBeSecret(path) || acl.int() < 2 {
				return err
			}
			_, err := cl.call(request(opSetACL, path, []grant{{31, "digest", digest("u1:p")}}, -1))
			return err
		})
	})
}

// move takes a session to another connection. Meanwhile it misses the writes of another one.
func (c *comparison) move(i int) error {
	t, other := c.twins[i], (i+1)%len(c.twins)
	c.counts["sessions moved"]++
	t.clients[theirs].sock.Close()
	t.clients[ours].sock.Close()
	if err := c.exchange(c.twins[other], false, c.burst(other == 0)...); err != nil {
		return err
	}
	if err := c.connect(t); err != nil {
		return err
	}
	paths := func(m map[string]bool) []string { return slices.Sorted(maps.Keys(m)) }
	for side := range t.clients {
		cl := &t.clients[side]
		cl.send(request(opSetWatches2, cl.zxid, paths(t.data), paths(t.absent), paths(t.children), t.lasting, t.recursive).packet(setWatchesXid))
	}
	return nil
}

// settle compares the events that each session has got. The ephemerals of one session go in any order.
func (c *comparison) settle(anyOrder bool) error {
	for _, t := range c.twins {
		if t == nil {
			continue
		}
		if err := c.exchange(t, anyOrder, request(opSync, "/"), request(opExists, top, false)); err != nil {
			return err
		}
	}
	return nil
}

// exchange sends requests to both sides, and compares all that comes back.
func (c *comparison) exchange(t *twin, anyOrder bool, asks ...ask) error {
	var packets []byte
	for i, a := range asks {
		packets = append(packets, a.packet(i+1)...)
	}
	var got [2][]frame
	for side := range t.clients {
		t.clients[side].send(packets)
		for answered := 0; answered < len(asks); {
			a, err := t.clients[side].next()
			switch {
			case err != nil && side == ours:
				return fmt.Errorf("%w: no answer to %v: %w", errWrong, asks[answered], err)
			case err != nil:
				return fmt.Errorf("the ZooKeeper gives no answer to %v: %w", asks[answered], err)
			case a.xid == eventXid:
				got[side] = append(got[side], c.event(side, t, a))
			case a.xid != setWatchesXid:
				got[side] = append(got[side], c.answer(side, t, asks[answered], a))
				answered++
			}
		}
		got[side] = append(got[side], frame{text: "~ the end"})
		if anyOrder {
			slices.SortStableFunc(got[side], func(a, b frame) int { return strings.Compare(a.text, b.text) })
		}
	}
	for i := range min(len(got[theirs]), len(got[ours])) {
		if a, b := got[theirs][i], got[ours][i]; a.text != b.text || !slices.EqualFunc(a.zxids, b.zxids, c.correspond) {
			return fmt.Errorf("%w:\nZooKeeper: %.900s %x\nthe port:  %.900s %x", errWrong, a.text, a.zxids, b.text, b.zxids)
		}
	}
	return nil
}

// correspond reports whether two zxids have always appeared together.
func (c *comparison) correspond(a, b int64) bool {
	_, knownA := c.zxids[theirs][a]
	if _, knownB := c.zxids[ours][b]; !knownA && !knownB {
		c.zxids[theirs][a], c.zxids[ours][b] = b, a
	}
	return c.zxids[theirs][a] == b && c.zxids[ours][b] == a
}

func (c *comparison) event(side int, t *twin, a *answer) frame {
	const deleted, childrenChanged = 2, 4
	kind := a.int()
	state := a.int()
	path := a.text()
	if side == theirs {
		c.counts["events"]++
		if kind != childrenChanged {
			delete(t.data, path)
			delete(t.absent, path)
		}
		if kind == childrenChanged || kind == deleted {
			delete(t.children, path)
		}
	}
	return frame{text: fmt.Sprint("event ", kind, " ", state, " ", path)}
}

func (c *comparison) answer(side int, t *twin, asked ask, a *answer) frame {
	f := frame{text: fmt.Sprintf("%d %v: code %d ", a.xid, asked, a.code)}
	if a.code == 0 {
		f.text += c.decode(side, asked.op, a, &f) + fmt.Sprintf(" %x", a.rest)
		if slices.Contains([]int{opCreate, opCreate2, opContainer, opTTL, opDelete, opSet, opSetACL, opMulti, opClose}, asked.op) {
			f.zxids = append(f.zxids, a.zxid)
		}
	}
	if side == theirs {
		c.counts["requests"]++
		c.counts[fmt.Sprint("code ", a.code)]++
		t.noteWatch(asked, a.code)
	}
	return f
}

func (t *twin) noteWatch(asked ask, code int) {
	switch asked.op {
	case opRemoveWatches:
		path, kinds := asked.fields[0].(string), asked.fields[1].(int)
		if kinds&1 != 0 {
			delete(t.children, path)
		}
		if kinds&2 != 0 {
			delete(t.data, path)
			delete(t.absent, path)
		}
	case opExists, opGet, opList, opList2:
		switch path, watch := asked.fields[0].(string), asked.fields[1].(bool); {
		case watch && code == noNode && asked.op == opExists:
			t.absent[path] = true
		case watch && code == 0 && (asked.op == opExists || asked.op == opGet):
			t.data[path] = true
		case watch && code == 0:
			t.children[path] = true
		}
	}
}

// decode describes the fields of an answer that may differ in their bytes. It leaves the others in a.
func (c *comparison) decode(side, op int, a *answer, f *frame) string {
	stat := func() string {
		f.zxids = append(f.zxids, a.long(), a.long())
		s := fmt.Sprintf(" times %v %v, versions %d %d %d, owner %d, length %d, children %d", a.long() > 1e12, a.long() > 1e12, a.int(), a.int(), a.int(), c.numbers[side][a.long()], a.int(), a.int())
		f.zxids = append(f.zxids, a.long())
		return s
	}
	names := func() string { return fmt.Sprint(slices.Sorted(slices.Values(a.texts()))) }
	switch op {
	case opCreate, opCreate2, opContainer, opTTL:
		path := a.text()
		if side == theirs && strings.Count(path, "/") < 5 && strings.Contains(path, "000") {
			c.numbered = append(c.numbered[max(0, len(c.numbered)-8):], path)
		}
		if op == opCreate {
			return path
		}
		return path + stat()
	case opExists, opSet, opSetACL:
		return stat()
	case opGet:
		return fmt.Sprintf("%#v", a.bytes()) + stat()
	case opGetACL:
		var grants []grant
		for n := a.int(); n > 0 && len(a.rest) > 0; n-- {
			grants = append(grants, grant{int32(a.int()), a.text(), a.text()})
		}
		return fmt.Sprint(grants) + stat()
	case opList, opEphemerals:
		return names()
	case opList2:
		return names() + stat()
	case opWhoAmI:
		var who []string
		for n := a.int(); n > 0 && len(a.rest) > 0; n-- {
			who = append(who, a.text()+":"+a.text())
		}
		return fmt.Sprint(slices.Sorted(slices.Values(who)))
	case opMulti, opMultiRead:
		var parts []string
		for last := false; !last && len(a.rest) > 0; {
			op := a.int()
			end := a.flag()
			code := a.int()
			parts, last = append(parts, fmt.Sprint(op, code)), end
			if op == -1 && !last {
				parts = append(parts, fmt.Sprint(a.int()))
			}
			parts = append(parts, c.decode(side, op, a, f))
		}
		return fmt.Sprint(parts)
	}
	return ""
}

// walk calls each for a znode, and then for all below it. It logs in as the users of the random requests.
func walk(c *client, from string, each func(path string) error) error {
	for _, login := range []string{"u0:p", "u1:p"} {
		if _, err := c.call(request(opAuth, 0, "digest", login)); err != nil {
			return err
		}
	}
	for todo := []string{from}; len(todo) > 0; todo = todo[1:] {
		if err := each(todo[0]); err != nil {
			return fmt.Errorf("%s: %w", todo[0], err)
		}
		a, err := c.call(request(opList, todo[0], false))
		if err != nil {
			return fmt.Errorf("%s: %w", todo[0], err)
		}
		for _, name := range slices.Sorted(slices.Values(a.texts())) {
			todo = append(todo, strings.TrimSuffix(todo[0], "/")+"/"+name)
		}
	}
	return nil
}

// compareCopy holds that an import has the same bytes of data, ACL and Stat, and goes on with the same number.
func compareCopy(ctx context.Context, addresses ...string) error {
	var trees [2][]string
	for side, address := range addresses {
		err := await(ctx, 200*time.Millisecond, func() error {
			trees[side] = nil
			return visit(address, func(c *client) error {
				note := func(a ask) error {
					got, err := c.call(a)
					if err == nil {
						trees[side] = append(trees[side], fmt.Sprintf("%v %x", a, got.rest))
					}
					return err
				}
				if err := walk(c, top, func(path string) error {
					if err := note(request(opGet, path, false)); err != nil {
						return err
					}
					return note(request(opGetACL, path))
				}); err != nil {
					return err
				}
				return note(request(opCreate, top+"/next", "", open, 2))
			})
		})
		if err != nil {
			return fmt.Errorf("%w: read %s: %w", errWrong, address, err)
		}
	}
	for i := range min(len(trees[theirs]), len(trees[ours])) {
		if trees[theirs][i] != trees[ours][i] {
			return fmt.Errorf("%w after the import:\nZooKeeper: %s\nthe port:  %s", errWrong, trees[theirs][i], trees[ours][i])
		}
	}
	say("the import has the same %d znodes", len(trees[ours])/2)
	return nil
}
