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
	// joinTimeout is how long a put waits until a node that may take files has written its machine key. That
	// node may be restarting, be cut off from the store, or have left the cluster.
	joinTimeout = 30 * time.Second
	mostNamed   = 5 // the most machines that one message names

	isAway = ": it is down, or cannot write to the cluster"
)

// A tally counts the machines that take files: how many have a version, are getting it, or have failed to get it.
// away counts the nodes that may take files, and have no machine key.
type tally struct{ whole, coming, failed, away int }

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
	case t.whole >= 2: // no more copies will come soon
		return counts
	case t.away > 0:
		return waits
	case t.whole == 1 && t.failed == 0: // no other machine takes files
		return counts
	}
	return fails
}

// A census lists the nodes that take files and have no machine key yet. Nodes write their keys only once
// files are used, so the first put must ask the nodes directly.
type census struct {
	taken, renewed time.Time
	awaited        []string // their IDs
}

// count tallies the machines. It also returns transaction conditions, which check that two of the copies
// still exist. lacking has the reason for each machine that has no copy. running and others are the results
// of Nodes and Known. The caller holds mu.
func (p *put) count(running, others map[string]string) (t tally, copies []clientv3.Cmp, lacking []string) {
	for node, m := range p.view.machines {
		h := p.view.has[p.name][node]
		switch wrong, failed := h.Wrong[p.record.Sum]; {
		case h.Whole(p.record.Sum):
			t.whole++
			if len(copies) < 2 {
				copies = append(copies, clientv3.Compare(clientv3.ModRevision(filekeys.HasKey(node, p.name)), "=", h.revision))
			}
		case failed && wrong.Put == p.record.Put:
			t.failed, lacking = t.failed+1, append(lacking, m.Name+": "+wrong.Why)
		case p.mute[node]:
			t.failed, lacking = t.failed+1, append(lacking, m.Name+isMute)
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
	for node, name := range others {
		if _, known := p.view.machines[node]; known || p.takeNone[node] || p.terms.Copies == 1 {
			continue
		}
		lacking = append(lacking, name+isAway)
		if time.Since(p.census.taken) < joinTimeout {
			t.away++
		} else {
			t.failed++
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
		here := p.store.IsComplete(p.name, p.record.Sum)
		var running, others map[string]string
		if !p.census.taken.IsZero() {
			running, others = p.Nodes(), p.Known()
		}
		p.mu.Lock()
		news, seen := p.news.Changed(), p.view.fresh() && p.view.filesAt >= next.revision
		stands := p.view.names[p.name].next.revision == next.revision
		t, copies, lacking := p.count(running, others)
		p.mu.Unlock()
		p.stage = fmt.Sprintf("%d machines had the new version; %s", t.whole, some(lacking))
		switch v := t.decide(p.terms.Copies); {
		case !seen:
			p.stage = unanswered
		case !stands:
			return nil, nil
		case t.whole == 0 && !here:
			return nil, p.errGone()
		case v != waits && t.whole < max(p.terms.Copies, 2) && p.census.taken.IsZero(),
			v == waits && t.away > 0 && t.whole < 2 && time.Since(p.census.renewed) > time.Second: // a node that comes back may take no files
			p.takeCensus(ctx)
			continue
		case v == waits && t.coming <= mostMute && time.Since(p.record.At) > muteAfter && time.Since(p.muteAsked) > 2*time.Second:
			p.findMute(ctx)
			continue
		case v == counts:
			return copies, nil
		case v == fails:
			do := "fix the problem on one of those machines, and put the files again"
			if !slices.ContainsFunc(lacking, func(why string) bool { return !strings.HasSuffix(why, isAway) }) {
				do = "start one of those machines; or accept a single copy, with --copies 1 or PutOptions.Copies; if a member is permanently lost: peer member remove NAME"
			}
			return nil, problem.Refuse(filekeys.ErrNoRoom, "files-copies", "the files "+p.name+" were not changed", "no second machine can store the new version; "+some(lacking), do)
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
	nodes, others := p.Nodes(), p.Known()
	p.census.awaited = nil
	p.mu.Lock()
	maps.DeleteFunc(p.takeNone, func(id string, _ bool) bool { return others[id] == "" })
	maps.DeleteFunc(nodes, func(id, _ string) bool { _, known := p.view.machines[id]; return known })
	p.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, helloTimeout)
	defer cancel()
	var asking sync.WaitGroup
	permits := make(chan struct{}, 30)
	for id, addr := range nodes {
		permits <- struct{}{}
		asking.Go(func() {
			defer func() { <-permits }()
			err := p.hello(ctx, addr)
			p.mu.Lock()
			defer p.mu.Unlock()
			switch {
			case errors.Is(err, errNoFiles):
				p.takeNone[id] = true
			case err == nil:
				delete(p.takeNone, id)
				fallthrough
			case (ctx.Err() != nil || os.IsTimeout(err)) && !p.takeNone[id]:
				p.census.awaited = append(p.census.awaited, id)
			}
		})
	}
	asking.Wait()
	p.census.renewed = time.Now()
	if p.census.taken.IsZero() {
		p.census.taken = p.census.renewed
	}
}

var errNoFiles = errors.New("it does not store files")

// hello returns nil if the node at addr takes files.
func (k *Keeper) hello(ctx context.Context, addr string) error {
	_, err := k.greet(ctx, addr)
	return err
}

// greet is like hello, and also reports whether that node is mute.
func (k *Keeper) greet(ctx context.Context, addr string) (mute bool, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+"/hello", nil)
	if err != nil {
		return false, err
	}
	resp, err := k.web.RoundTrip(req)
	if err != nil && strings.Contains(err.Error(), "tls: no application protocol") { // crypto/tls has no value for this alert
		return false, fmt.Errorf("%w: it runs an older release", errNoFiles)
	}
	if err != nil {
		return false, err
	}
	resp.Body.Close()
	if resp.StatusCode != http.StatusNoContent {
		return false, errNoFiles
	}
	return resp.Header.Get(muteHeader) != "", nil
}

// forward asks another node to make a change, since no machine could fetch the files from this one.
func (k *Keeper) forward(ctx context.Context, change func(context.Context, Remote) (filekeys.Version, error)) (filekeys.Version, error) {
	ctx, leave, err := k.enter(ctx)
	if err != nil {
		return filekeys.Version{}, err
	}
	defer leave()
	if (k.RPC() == "" && !k.cfg.Client) || (k.app != "" && !k.takes()) {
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
