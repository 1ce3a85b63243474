//go:build linux && amd64

package scenes

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/node"
)

// One of three heals and keeps its old data. The second damage of the day waits for a person, while other members
// serve the node.
func damagedMemberHeals(s *site) {
	const price = "AMOUNT-1000"
	s.three(node.Config{})
	m := s.first(false)
	put := func(ctx context.Context) error { _, err := m.Etcd().Put(ctx, "other", "v"); return err }
	s.on(m, func(ctx context.Context) error { _, err := m.Etcd().Put(ctx, "price", price); return err })
	was := m.Status().Etcd.MemberID
	spoil := func(change func([]byte) []byte) {
		s.on(m, func(context.Context) error {
			path, closed := m.cfg.DataDir+"/etcd/member/snap/db", m.Close()
			db, err := os.ReadFile(path)
			return errors.Join(closed, err, os.WriteFile(path, change(db), 0o600))
		})
		m.proc.Kill()
		s.start(m)
	}
	votesAnew := func() (kept []string) {
		s.within(time.Minute, "it has a new ID", func() bool { return !slices.Contains([]string{"", was}, m.Status().Etcd.MemberID) })
		s.inOrder()
		was = m.Status().Etcd.MemberID
		s.on(m, func(ctx context.Context) error {
			r, err := m.Etcd().Get(ctx, "price")
			s.want(err == nil && len(r.Kvs) == 1 && string(r.Kvs[0].Value) == price, "it reads %v: %v", r, err)
			return put(ctx)
		})
		time.Sleep(30 * time.Second) // it deletes the data that it no longer needs
		kept, _ = filepath.Glob(m.cfg.DataDir + "/kept-*")
		return kept
	}

	spoil(func(db []byte) []byte { return bytes.ReplaceAll(db, []byte(price), []byte("@"+price[1:])) })
	healed := votesAnew()
	s.want(len(healed) == 1 && m.Status().Healed != nil, "kept: %q, healed at %v", healed, m.Status().Healed)

	spoil(func(db []byte) []byte { return db[:3584] })
	s.within(30*time.Second, "it asks for a person", func() bool {
		return slices.ContainsFunc(m.Status().Problems, func(p node.Problem) bool {
			return p.Code == "data-damaged" && strings.Contains(p.What+p.Why+p.Do, "within the last day") && strings.Contains(p.Do, "peer join --give-up-data")
		})
	})
	s.on(m, put)
	free := m.Disk.Fill(10 << 20)
	s.on(m, m.GiveUpData)
	s.within(30*time.Second, "it says what it lacks, and what could go", func() bool {
		return slices.ContainsFunc(m.Status().Problems, func(p node.Problem) bool {
			return p.Code == "copy-no-room" && strings.Contains(p.Why, "it lacks") && strings.Contains(p.Do, "peer snapshot rm kept-")
		})
	})
	s.on(m, put)
	free()
	kept := votesAnew()
	s.want(len(kept) == 2 && len(m.Status().KeptData) == 2, "kept: %q, shown: %v; the data that was given up should stay too", kept, m.Status().KeptData)
}

// A member whose checksum fails heals, since its revision is not that of the others.
func wrongRevisionHeals(s *site) {
	s.three(node.Config{})
	m := s.first(false)
	s.on(m, func(ctx context.Context) error {
		r, err := m.Etcd().Put(ctx, "k", "v")
		if err == nil {
			_, err = m.Etcd().Compact(ctx, r.Header.Revision, clientv3.WithCompactPhysical())
		}
		path, closed := m.cfg.DataDir+"/etcd/member/snap/db", m.Close()
		db, unread := os.ReadFile(path)
		const key = "finishedCompactRev\x00\x00\x00\x00"
		return errors.Join(err, closed, unread, os.WriteFile(path, bytes.ReplaceAll(db, []byte(key+"\x00"), []byte(key+"\x01")), 0o600))
	})
	m.proc.Kill()
	s.start(m)
	s.within(30*time.Second, "it heals", func() bool { return m.Status().Healed != nil })
	s.inOrder()
}
