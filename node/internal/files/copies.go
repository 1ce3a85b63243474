package files

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/filekeys"
	"github.com/quorate/quorate/internal/problem"
)

const (
	helloTimeout = 5 * time.Second
	// joinTimeout is how long a put waits until a node that takes files has written its machine key. That
	// node may be cut off from the store, or may have left the cluster.
	joinTimeout = 30 * time.Second
	mostNamed   = 5 // the most machines that one message names
)

// A tally counts the machines that take files: how many have a version, are getting it, or have failed to get it.
type tally struct{ whole, coming, failed int }

type verdict int

const (
	waits verdict = iota
	counts
	fails
)

// decide says whether a version may become the current one. copies is the number of copies that the caller
// asked for.
func (t tally) decide(copies int) verdict {
	switch {
	case t.whole >= max(copies, 2):
		return counts
	case t.coming > 0:
		return waits
	case t.whole >= 2, t.whole == 1 && t.failed == 0: // no more copies will come; one suffices on a lone machine
		return counts
	}
	return fails
}

// A census lists the nodes that take files and have no machine key yet. Nodes write their keys only once
// files are used, so the first put must ask the nodes directly.
type census struct {
	taken   time.Time
	awaited []string // their IDs
}

// count tallies the machines. It also returns transaction conditions, which check that two of the copies
// still exist. lacking has the reason for each machine that has no copy. The caller holds mu.
func (p *put) count(running map[string]string) (t tally, copies []clientv3.Cmp, lacking []string) {
	for node, m := range p.view.machines {
		h := p.view.has[p.name][node]
		switch wrong, failed := h.Wrong[p.record.Sum]; {
		case h.Whole(p.record.Sum):
			if t.whole++; len(copies) < 2 {
				copies = append(copies, clientv3.Compare(clientv3.ModRevision(filekeys.HasKey(node, p.name)), "=", h.revision))
			}
		case failed && wrong.Put == p.record.Put:
			t.failed, lacking = t.failed+1, append(lacking, m.Name+": "+wrong.Why)
		default:
			t.coming, lacking = t.coming+1, append(lacking, m.Name+": not yet")
		}
	}
	if _, known := p.view.machines[p.cfg.ID()]; !known {
		t.coming++
	}
	for _, node := range p.census.awaited {
		if _, known := p.view.machines[node]; !known && running[node] != "" && time.Since(p.census.taken) < joinTimeout {
			t.coming++
		}
	}
	slices.Sort(lacking)
	return t, copies, lacking
}

// awaitCopies waits until enough machines have the version. It returns nil if the caller must read the
// keys again: the key "next" has changed, or it is time to check the put's guard condition.
func (p *put) awaitCopies(ctx context.Context, next record) ([]clientv3.Cmp, error) {
	look := time.NewTimer(time.Second)
	defer look.Stop()
	for {
		here := p.store.Whole(p.name, p.record.Sum)
		var running map[string]string
		if len(p.census.awaited) > 0 {
			running = p.Nodes()
		}
		p.mu.Lock()
		news, seen := p.news.Next(), p.view.fresh() && p.view.filesAt >= next.revision
		stands := p.view.names[p.name].next.revision == next.revision
		t, copies, lacking := p.count(running)
		p.mu.Unlock()
		p.stage = fmt.Sprintf("%d machines had the new version; %s", t.whole, some(lacking))
		switch v := t.decide(p.terms.Copies); {
		case !seen:
			p.stage = unanswered
		case !stands:
			return nil, nil
		case t.whole == 0 && !here && (p.back == 0 || time.Since(p.record.At) > patience):
			return nil, problem.Refuse(filekeys.ErrRefused, "files-gone", "the files "+p.name+" stay as they are", "no machine has an undamaged copy of the new version",
				"put the directory again: peer files put "+p.name+" DIR")
		case v != waits && t.whole < max(p.terms.Copies, 2) && p.census.taken.IsZero():
			p.takeCensus(ctx)
			continue
		case v == counts:
			return copies, nil
		case v == fails:
			return nil, problem.Refuse(filekeys.ErrNoRoom, "files-copies", "the files "+p.name+" stay as they are", "no second machine can take the new version; "+some(lacking),
				"fix the problem on one of those machines, and put the files again")
		}
		select {
		case <-news:
		case <-look.C:
			return nil, nil
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

func some(texts []string) string {
	if len(texts) > mostNamed {
		texts = append(texts[:mostNamed:mostNamed], fmt.Sprintf("and %d more", len(texts)-mostNamed))
	}
	return strings.Join(texts, "; ")
}

// takeCensus asks the nodes without a machine key whether they take files. A node that runs an older release
// refuses the connection. A node that answers too slowly is assumed to take files, so the put waits for it.
func (p *put) takeCensus(ctx context.Context) {
	var nodes map[string]string
	if p.Nodes != nil {
		nodes = p.Nodes()
	}
	p.mu.Lock()
	maps.DeleteFunc(nodes, func(id, _ string) bool { _, known := p.view.machines[id]; return known })
	p.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, helloTimeout)
	defer cancel()
	var mu sync.Mutex
	var asking sync.WaitGroup
	slots := make(chan struct{}, 30)
	for id, addr := range nodes {
		slots <- struct{}{}
		asking.Go(func() {
			defer func() { <-slots }()
			if err := p.hello(ctx, addr); err == nil || ctx.Err() != nil || os.IsTimeout(err) {
				mu.Lock()
				defer mu.Unlock()
				p.census.awaited = append(p.census.awaited, id)
			}
		})
	}
	asking.Wait()
	p.census.taken = time.Now()
}

// hello returns nil if the node at addr takes files.
func (k *Keeper) hello(ctx context.Context, addr string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+"/hello", nil)
	if err != nil {
		return err
	}
	resp, err := k.web.RoundTrip(req)
	if err != nil {
		return err
	}
	if resp.Body.Close(); resp.StatusCode != http.StatusNoContent {
		return errors.New("it takes no files")
	}
	return nil
}

// forward asks another node to make a change, since no machine could fetch the files from this one.
func (k *Keeper) forward(ctx context.Context, change func(context.Context, Remote) (filekeys.Version, error)) (filekeys.Version, error) {
	ctx, leave, err := k.enter(ctx)
	if err != nil {
		return filekeys.Version{}, err
	}
	defer leave()
	if k.RPC() == "" && !k.cfg.Client || k.app != "" && !k.takes() {
		return filekeys.Version{}, errTakesNone()
	}
	if _, err := ask(ctx, func(ctx context.Context) (any, error) { // once a read has succeeded, this node knows the members
		return k.etcd.Get(ctx, filekeys.FilesPrefix, clientv3.WithCountOnly())
	}); err != nil {
		return filekeys.Version{}, err
	}
	why := []string{}
	for _, addr := range k.Nodes() {
		hctx, cancel := context.WithTimeout(ctx, helloTimeout)
		err := k.hello(hctx, addr)
		cancel()
		if err != nil {
			why = append(why, addr+": "+err.Error())
			continue
		}
		v, err := change(ctx, Remote{Web: k.web, Host: addr})
		v.Dir = "" // the directory is on the other machine
		return v, err
	}
	if ctx.Err() != nil {
		return filekeys.Version{}, context.Cause(ctx)
	}
	return filekeys.Version{}, problem.Refuse(filekeys.ErrNoRoom, "files-copies", "no other machine accepts the files from this machine", some(why), "update the nodes, and make sure that their files.space is not none")
}
