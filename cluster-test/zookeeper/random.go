package main

import (
	"crypto/sha1"
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"path"
	"strings"
)

// dice makes random requests on a few paths, so that they meet. It leaves out the three points in which the port
// differs from ZooKeeper 3.8 on purpose:
//   - exists needs the right to read. So it is not sent for names that begin with c, and only those get such ACLs.
//   - checkWatches looks only at the caller's watches. It is not sent.
//   - A write right behind a setACL obeys the new ACL. So a setACL ends its burst.
type dice struct {
	*rand.Rand
	numbered []string // the last sequential znodes
}

const top = "/top"

func pick[T any](d *dice, from ...T) T { return from[d.IntN(len(from))] }

func (d *dice) path() string {
	switch n := d.IntN(100); {
	case n < 2:
		return top + pick(d, "/", "/a/", "//a", "/a/.", "/..", "/\x01", "/é", "/a/😀", "x/y", "/a b")
	case n < 14 && len(d.numbered) > 0:
		return pick(d, d.numbered...)
	}
	p := top
	for range 1 + d.IntN(3)*d.IntN(2) {
		p += pick(d, "/a", "/b", "/c")
	}
	return p
}

func mayBeSecret(p string) bool { return strings.HasPrefix(path.Base(p), "c") }

func digest(login string) string {
	user, _, _ := strings.Cut(login, ":")
	sum := sha1.Sum([]byte(login))
	return user + ":" + base64.StdEncoding.EncodeToString(sum[:])
}

func (d *dice) acl(p string) []grant {
	if d.IntN(5) > 0 {
		return open
	}
	all := grant{1 | 8 | 16, "world", "anyone"} // read, delete and admin, so that nothing is stuck for ever
	if mayBeSecret(p) {
		all.rights--
	}
	return pick(d, []grant{}, []grant{open[0], open[0]}, []grant{all, {31, "auth", ""}}, []grant{all, {d.Int32N(32), "digest", digest("u0:p")}},
		[]grant{all, {31, "ip", "127.0.0.0/8"}}, []grant{all, {31, "ip", "10.0.0.1"}}, []grant{{1 | 8, "world", "anyone"}, {31, "digest", digest("u1:p")}},
		[]grant{{31, pick(d, "ip", "digest", "nothing", "world"), "x"}})
}

func (d *dice) data() []byte { return pick(d, nil, []byte{}, []byte("x"), fmt.Append(nil, d.Int())) }

func (d *dice) write(inMulti bool) ask {
	p, version := d.path(), pick(d, -1, -1, -1, 0, 1, 2)
	switch n := d.IntN(40); {
	case n < 14:
		op, mode := pick(d, opCreate, opCreate2), pick(d, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 1, 1, 1, 3, 3, 3, pick(d, 2, 3))
		if inMulti {
			op = opCreate
		}
		return request(op, p, d.data(), d.acl(p), mode)
	case n == 14:
		return request(opContainer, p, d.data(), open, 4)
	case n == 15:
		return request(opTTL, p, d.data(), open, 5, pick[int64](d, 1e9, 1e9, 0))
	case n < 28:
		return request(opDelete, p, version)
	case n < 36:
		return request(opSet, p, d.data(), version)
	case inMulti:
		return request(opCheck, p, version)
	}
	return request(opSetACL, p, d.acl(p), version)
}

// request returns any request. A client with lasting watches gets no others, since ZooKeeper before 3.9 mixes up the
// kinds of watch of one client on one path.
func (d *dice) request(lasting bool) ask {
	p, watch := d.path(), !lasting && d.IntN(2) == 0
	switch n := d.IntN(80); {
	case n < 34:
		return d.write(false)
	case n < 44:
		parts := []ask{}
		for range d.IntN(5) {
			parts = append(parts, d.write(true))
		}
		return request(opMulti, parts)
	case n < 52 && !mayBeSecret(p):
		return request(opExists, p, watch)
	case n < 70:
		return request(pick(d, opGet, opList, opList2), p, watch)
	case n < 73:
		return request(opGetACL, p)
	case n < 75:
		return request(opMultiRead, []ask{request(opGet, p, false), request(opList, d.path(), false)})
	case n < 77:
		return request(pick(d, opEphemerals, opCount), p)
	case n == 77:
		return request(opWhoAmI)
	case lasting:
		return request(opSync, p)
	}
	return request(opRemoveWatches, p, 1+d.IntN(3))
}

func (d *dice) burst(lasting bool) (asks []ask) {
	for range 1 + d.IntN(60) {
		asks = append(asks, d.request(lasting))
		if asks[len(asks)-1].op == opSetACL {
			break
		}
	}
	return asks
}
