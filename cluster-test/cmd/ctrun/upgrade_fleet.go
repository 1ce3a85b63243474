package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/cluster-test/upgrade"
)

// A site of six machines has three voters, one with a copy, and two without a member.
const (
	siteMembers  = upgrade.Voters + 1
	siteMachines = siteMembers + 2
)

// fleet upgrades a cluster with two proxy nodes. One is upgraded before all members and one after them. Then all go
// back, and forward.
func (u *upgrading) fleet(ctx context.Context) (said string, err error) {
	dir := filepath.Join(u.dir, "fleet")
	all, err := upgrade.Cluster(u.site, dir, siteMachines)
	if err != nil {
		return "", err
	}
	defer off(all)
	voters, withMember, early, late := all[:upgrade.Voters], all[:siteMembers], all[siteMembers], all[siteMembers+1]
	w, err := u.inUse(ctx, voters, dir)
	if err != nil {
		return "", err
	}
	defer w.users.Stop()
	if err := all[upgrade.Voters].Up(ctx, u.old); err != nil {
		return "", err
	}
	for _, n := range all[siteMembers:] {
		if err := n.StartProxy(ctx, u.old); err != nil {
			return "", err
		}
	}
	for round, b := range []upgrade.Build{u.now, u.old, u.now} {
		for _, n := range slices.Concat([]*upgrade.Node{early}, withMember, []*upgrade.Node{late}) {
			if n == early || n == late {
				if err = n.End(ctx); err == nil {
					err = n.StartProxy(ctx, b)
				}
			} else {
				err = n.Become(ctx, b)
			}
			if err = errors.Join(err, w.users.Rounds(ctx, 1)); err != nil {
				return "", fmt.Errorf("%s becomes %s: %w", n.Name, b.Name, err)
			}
		}
		if b == u.now {
			if err := u.served(ctx, all[siteMembers:], w.want, filepath.Join(dir, fmt.Sprint("served", round))); err != nil {
				return "", err
			}
		}
		if _, err := w.whole(ctx); err != nil {
			return "", err
		}
	}
	return w.end(ctx)
}

// served demands that nodes without a member say so, have all that the old version stored, and do
// what the commands of both versions ask of them.
func (u *upgrading) served(ctx context.Context, nodes []*upgrade.Node, want, dir string) error {
	for _, n := range nodes {
		if err := n.Ready(ctx); err != nil {
			return err
		}
		s, err := n.Status(ctx, u.now)
		if err == nil && (s.ServedBy == "" || s.Etcd.MemberID != "") {
			err = fmt.Errorf("%s is not served: %+v", n.Name, s)
		}
		if err = errors.Join(err, n.Has(ctx, u.old, want), n.Has(ctx, u.now, want)); err != nil {
			return err
		}
	}
	users, err := upgrade.Work(ctx, nodes, []upgrade.Build{u.old, u.now}, dir)
	if err != nil {
		return err
	}
	err = users.Rounds(ctx, 2)
	_, eerr := users.End(ctx, nodes[0])
	return errors.Join(err, eerr)
}

// names gives each machine this version and host names in join, one after the other. Then all go
// back to the old version and addresses, and forward again. In the end a machine loses its disk, and
// has only the names to find its cluster by.
func (u *upgrading) names(ctx context.Context) (said string, err error) {
	dir := filepath.Join(u.dir, "names")
	nodes, names, machines, err := upgrade.Named(u.site, dir)
	if errors.Is(err, rig.ErrNoNetwork) {
		return "skipped: " + err.Error(), nil
	}
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, machines.Close()) }()
	defer off(nodes)
	w, err := u.inUse(ctx, nodes, dir)
	if err != nil {
		return "", err
	}
	defer w.users.Stop()
	addresses := nodes[0].Config["join"]
	for _, step := range []struct {
		to   upgrade.Build
		join string
	}{{u.now, names}, {u.old, addresses}, {u.now, names}} {
		for _, n := range nodes {
			n.Config["join"] = step.join
			// Until all have the same list, their status says that the lists differ.
			if err := errors.Join(n.Become(ctx, step.to), w.stayers.There(ctx), w.users.Rounds(ctx, 1)); err != nil {
				return "", fmt.Errorf("%s becomes %s with join: %s: %w", n.Name, step.to.Name, step.join, err)
			}
		}
		if _, err := w.whole(ctx); err != nil {
			return "", err
		}
	}
	if err := nodes[2].Wipe(ctx); err != nil {
		return "", err
	}
	if _, err := w.whole(ctx); err != nil {
		return "", err
	}
	return w.end(ctx)
}

// inUse forms another cluster of the old version, with data and users.
func (u *upgrading) inUse(ctx context.Context, voters []*upgrade.Node, dir string) (*upgrading, error) {
	w := &upgrading{site: u.site, dir: dir, old: u.old, now: u.now, nodes: voters}
	_, err := w.use(ctx)
	if err != nil && w.users != nil {
		w.users.Stop()
	}
	return w, err
}

func off(nodes []*upgrade.Node) {
	for _, n := range nodes {
		n.Off()
	}
}
