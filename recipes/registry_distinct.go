package recipes

import (
	"context"
	"slices"

	"github.com/quorate/quorate/recipes/internal/line"
)

// compare checks whether another node has an instance with the same ID. If so, it appends this
// node's ID to ours. It runs after each put of a claim: of two processes that register at the same
// time, the one whose put came later sees the other.
func (r *Registration) compare(p *post) error {
	ctx, cancel := p.cl.Session.During(r.ctx)
	defer cancel()
	ctx, end := context.WithTimeout(ctx, line.TryTimeout)
	defer end()
	info, err := r.c.Service(r.service).Info(ctx)
	if err != nil {
		return r.refused(p, err)
	}
	p.compared = true
	if !slices.ContainsFunc(info.All, r.isTwin) {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.in.ID == r.base {
		r.in.ID += "-" + r.c.Node()
		r.changedLocked()
	}
	return nil
}

// isTwin reports whether an instance of another node was registered under our ID, which it may have
// changed since. An instance with an unknown node may be a former process of this machine.
func (r *Registration) isTwin(in Instance) bool {
	return in.Node != "" && in.Node != r.c.Node() && (in.ID == r.base || in.ID == r.base+"-"+in.Node)
}
