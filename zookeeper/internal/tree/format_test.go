package tree

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"testing"

	"github.com/quorate/quorate/zookeeper/internal/wire"
)

var record = flag.Bool("record", false, "record a log of the present format, if there is none yet")

// A recording is a log as the version that introduced its format has applied it.
type recording struct {
	Entries    [][]byte
	Outcomes   []string // of each entry: a hash of its results and of the whole tree after it
	Checkpoint []byte   // of the tree before the entry in the middle
}

func recordingOf(format int) string { return fmt.Sprintf("testdata/format%d.json.gz", format) }

func outcome(t *Tree, revision int, e Entry) string {
	h := sha256.New()
	t.Apply(int64(revision), e, func(_ int, r Result) {
		fmt.Fprintln(h, r.Code, r.Response, r.EvictedConn, r.Full, t.Zxid(), t.Checksum())
		for _, event := range r.Events {
			fmt.Fprintln(h, event.Type, event.Path, event.ACL.Grants())
		}
	})
	fmt.Fprint(h, dump(t))
	return fmt.Sprintf("%x", h.Sum(nil)[:8])
}

// TestRecordedLogs checks that the meaning of a format never changes. If it fails, nodes of two versions would compute
// different trees from one log. Do not record again: give the change a new format.
func TestRecordedLogs(t *testing.T) {
	if _, err := os.Stat(recordingOf(Format)); *record && err != nil {
		recordLog(t)
	}
	for format := 1; format <= Format; format++ {
		file, err := os.ReadFile(recordingOf(format))
		if err != nil {
			t.Fatalf("%v; for a new format, run this test with -record", err)
		}
		var rec recording
		zip, err := gzip.NewReader(bytes.NewReader(file))
		if err == nil {
			err = json.NewDecoder(zip).Decode(&rec)
		}
		if err != nil {
			t.Fatal(err)
		}
		loaded, err := Decode(bytes.NewReader(rec.Checkpoint))
		if err != nil {
			t.Fatal(err)
		}
		for first, tree := range map[int]*Tree{0: New(), len(rec.Entries) / 2: loaded} {
			for i := first; i < len(rec.Entries); i++ {
				e, err := DecodeEntry(rec.Entries[i])
				if err != nil || outcome(tree, i, e) != rec.Outcomes[i] {
					t.Fatalf("format %d, from entry %d: entry %d has another outcome than when it was recorded (%v)", format, first, i, err)
				}
			}
		}
	}
}

func recordLog(t *testing.T) {
	var rec recording
	tree := New()
	log := randomLog(Format, 300)
	codes := map[wire.Code]int{}
	counting := New()
	for i, e := range log {
		if i == len(log)/2 {
			rec.Checkpoint = tree.Encode()
		}
		rec.Entries, rec.Outcomes = append(rec.Entries, e.Encode()), append(rec.Outcomes, outcome(tree, i, e))
		counting.Apply(int64(i), e, func(_ int, r Result) { codes[r.Code]++ })
	}
	t.Log("the codes of the recorded items:", codes)
	var file bytes.Buffer
	zip := gzip.NewWriter(&file)
	json.NewEncoder(zip).Encode(rec)
	zip.Close()
	if err := os.WriteFile(recordingOf(Format), file.Bytes(), 0o644); err != nil {
		t.Fatal(err)
	}
}

func pick[T any](r *rand.Rand, from ...T) T { return from[r.IntN(len(from))] }

// randomLog returns entries of three sessions, with every operation and every way to get one wrong.
func randomLog(seed uint64, entries int) (log []Entry) {
	r := rand.New(rand.NewPCG(seed, 0))
	path := func() string {
		if r.IntN(25) == 0 {
			return pick(r, "", "/", "a", "a/b", "//", "/a/", "/a/.", "/..", "/a//b", "/\x00",
				"/\x7f", "/é", "/\xff", "/\ue000", "/😀", "/zookeeper", "/zookeeper/x", ConfigPath)
		}
		return pick(r, "/a", "/b", "/c") + pick(r, "", "", "/a", "/b", "/a/a", fmt.Sprintf("/a%010d", r.IntN(4)))
	}
	acl := func() []wire.Grant {
		if r.IntN(6) > 0 {
			return open
		}
		odd := pick(r, grant(wire.MayAll, "auth", ""), grant(wire.Rights(r.IntN(64)), "digest", pick(r, "u:h", "v:h", ":h", "u", "u:", "u:h:i")),
			grant(wire.MayAll, "ip", pick(r, "10.0.0.1", "10.0.0.0/8", "10.0.0.2/32", "10.0.0.0/+8",
				"10.0.0.0/08", "010.0.0.1", "10.0.0.0/33", "::1", "::/0", "0::1", "fe80::1%x", "")),
			grant(wire.MayAll, pick(r, "world", "sasl", "x509", ""), "me"), open, nil)
		return append(pick(r, nil, grant(wire.MayAdmin|wire.MayDelete, "world", "anyone"),
			grant(wire.MayAdmin|wire.MayDelete, "world", "anyone"), open), odd...)
	}
	version := func() int32 { return pick[int32](r, -1, -1, -1, -1, 0, 1, 2, -2) }
	change := func() Item {
		switch r.IntN(12) {
		case 0, 1, 2, 3:
			body := wire.Writer{}.Text(path()).Bytes(pick(r, nil, []byte{}, []byte("x"))).Grants(acl()).Int32(pick[int32](r,
				0, 0, 0, 0, 0, 0, 1, 1, 3, 3, 3, 4, 5, 7, -1, int32(r.IntN(8))))
			return item(pick(r, wire.Create, wire.Create, wire.Create2, wire.CreateContainer), body)
		case 4:
			return item(wire.CreateTTL,
				wire.Writer(create(path(), pick(r, persistentTTL, persistentTTL, sequentialTTL, persistent)).Body).Int64(pick[int64](r,
					0, 1, 3000, maxTTL, maxTTL+1)))
		case 5, 6, 7:
			return remove(path(), version())
		case 8, 9:
			return set(path(), pick(r, "", "x", "some more data"), version())
		case 10:
			return setACL(path(), acl(), version())
		}
		return check(path(), version())
	}
	conns := [4]int64{1, 1, 1, 1}
	for n := range entries {
		e := Entry{Time: int64(n) * 1000, Limit: pick[int64](r, 1<<20, 1<<20, 1<<20, 1000)}
		for range 1 + r.IntN(40) {
			session, ip := 1+r.Int64N(3), pick(r, "10.0.0.1", "10.0.0.2", "::1", "")
			it := change()
			switch k := r.IntN(100); {
			case k < 8:
				it = Open(hello(session), conns[session], r.Int64N(100), ip)
			case k < 10:
				it = Move(pick(r, hello(session), hello(session), wire.Handshake{}), 0, conns[session], ip)
				if it.Body[3] != 0xff { // it has the password
					conns[session]++
				}
			case k < 11:
				it = pick(r, Expire(session), item(wire.Close, nil))
			case k < 14:
				it = auth(pick(r, "u:h", "v:h", "u:h", string(make([]byte, MaxDigestBytes+1))))
			case k < 20:
				it = reap(path())
			case k < 22:
				it = item(pick(r, wire.Sync, wire.GetData, 16, 20), wire.Writer{}.Text(path()))
			case k < 36:
				it = multi([]Item{change(), change(), change()}[:r.IntN(4)]...)
			}
			it.Session, it.Conn = session, conns[session]
			if it.Op != OpOpen && it.Op != OpMove {
				switch r.IntN(60) {
				case 0:
					it.Conn--
				case 1:
					it.Body = it.Body[:r.IntN(len(it.Body)+1)]
				}
			}
			e.Items = append(e.Items, it)
		}
		log = append(log, e)
	}
	return log
}
