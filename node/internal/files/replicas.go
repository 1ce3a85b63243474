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
	// joinTimeout is how long a put waits for a node that may store files to write its machine key. That node may be
	// restarting or partitioned, or may have left the cluster.
	joinTimeout       = 30 * time.Second
	maxListedMachines = 5 // in one message

	reasonDown = ": it is down, or cannot write to the cluster"
)

// A replicaCount counts the machines that store files by the state of their replica of one version. down counts the
// nodes that may store files but have no machine key.
type replicaCount struct {
	complete, pending, failed, down int

	absent int // like down, but also after they have come to count as failed
}

type verdict int

const (
	verdictWait verdict = iota
	verdictCommit
	verdictFail
)

// decide returns whether a version may become current. copies is the number of replicas that the caller requested.
func (c replicaCount) decide(copies int) verdict {
	switch {
	case c.complete >= max(copies, 2):
		return verdictCommit
	case c.pending > 0:
		return verdictWait
	case c.complete >= 2: // no more replicas are expected soon
		return verdictCommit
	case c.down > 0:
		return verdictWait
	case c.complete == 1 && c.failed == 0: // no other machine stores files
		return verdictCommit
	}
	return verdictFail
}

// A discovery lists the nodes that store files but have no machine key yet. Nodes write their keys only once files are
// used, so the first put must probe them directly.
type discovery struct {
	first, last time.Time
	awaited     []string // their IDs
}

// countReplicas also returns transaction conditions that check that two of the replicas still exist, and a reason for
// each machine without one. running and others are the results of Nodes and Known. The caller holds mu.
func (p *put) countReplicas(running, others map[string]string) (t replicaCount, copies []clientv3.Cmp, lacking []string) {
	for node, m := range p.view.machines {
		h := p.view.inventories[p.name][node]
		switch wrong, failed := h.Errors[p.record.Sum]; {
		case h.HasVersion(p.record.Sum):
			t.complete++
			if len(copies) < 2 {
				copies = append(copies, clientv3.Compare(clientv3.ModRevision(filekeys.InventoryKey(node, p.name)), "=", h.revision))
			}
		case failed && wrong.Put == p.record.Put:
			t.failed++
			lacking = append(lacking, m.Name+": "+wrong.Why)
		case p.readOnly[node]:
			t.failed++
			lacking = append(lacking, m.Name+reasonReadOnly)
		default:
			t.pending++
			lacking = append(lacking, m.Name+": not yet")
		}
	}
	if _, known := p.view.machines[p.cfg.ID()]; !known {
		t.pending++
	}
	for _, node := range p.discovery.awaited {
		if _, known := p.view.machines[node]; !known && running[node] != "" && time.Since(p.discovery.first) < joinTimeout {
			t.pending++
		}
	}
	for node, name := range others {
		if _, known := p.view.machines[node]; known || p.nonStoring[node] || p.terms.Copies == 1 {
			continue
		}
		lacking = append(lacking, name+reasonDown)
		t.absent++
		if time.Since(p.discovery.first) < joinTimeout {
			t.down++
		} else {
			t.failed++
		}
	}
	slices.Sort(lacking)
	return t, copies, lacking
}

// awaitReplicas waits until enough machines have the version. It returns nil if the caller must read the
// keys again: the key "next" has changed, or it is time to check the put's guard condition.
func (p *put) awaitReplicas(ctx context.Context, pending record) ([]clientv3.Cmp, error) {
	recheck := time.NewTimer(time.Second)
	defer recheck.Stop()
	for {
		here := p.store.IsComplete(p.name, p.record.Sum)
		var running, others map[string]string
		if !p.discovery.first.IsZero() {
			running, others = p.Nodes(), p.Known()
		}
		p.mu.Lock()
		changed, seen := p.notifier.Changed(), p.view.isFresh() && p.view.filesRev >= pending.revision
		stillNext := p.view.names[p.name].pending.revision == pending.revision
		t, copies, lacking := p.countReplicas(running, others)
		p.mu.Unlock()
		p.stage = fmt.Sprintf("%d machines had the new version; %s", t.complete, joinReasons(lacking))
		v := t.decide(p.terms.Copies)
		needsDownNode := v == verdictWait && t.down > 0 && t.complete < 2
		fewStragglers := v == verdictWait && t.pending <= maxReadOnlyProbes
		switch {
		case !seen:
			p.stage = stageNoResponse
		case !stillNext:
			return nil, nil
		case t.complete == 0 && !here:
			return nil, p.errGone()
		case v != verdictWait && t.complete < max(p.terms.Copies, 2) && p.discovery.first.IsZero(),
			needsDownNode && time.Since(p.discovery.last) > time.Second: // a node that comes back may store no files
			p.discoverNodes(ctx)
			continue
		case fewStragglers && time.Since(p.record.At) > readOnlyDelay && time.Since(p.lastProbe) > 2*time.Second:
			p.probeReadOnly(ctx)
			continue
		case v == verdictCommit:
			return copies, nil
		case v == verdictFail:
			do := "fix the problem on one of those machines, and put the files again"
			if t.absent == len(lacking) {
				do = "start one of those machines; or accept a single copy, with --copies 1 or PutOptions.Copies; " +
					"if a member is permanently lost: peer member remove NAME"
			}
			return nil, problem.Refuse(filekeys.ErrNoRoom, "files-copies", "the files "+p.name+" were not changed",
				"no second machine can store the new version; "+joinReasons(lacking), do)
		}
		select {
		case <-changed:
		case <-recheck.C:
			return nil, nil
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

func joinReasons(texts []string) string {
	return strings.Join(problem.Abbreviate(texts, maxListedMachines), "; ")
}

// discoverNodes probes the nodes without a machine key. A node that times out is assumed to store files, so the put
// waits for it.
func (p *put) discoverNodes(ctx context.Context) {
	nodes, others := p.Nodes(), p.Known()
	p.discovery.awaited = nil
	p.mu.Lock()
	maps.DeleteFunc(p.nonStoring, func(id string, _ bool) bool { return others[id] == "" })
	maps.DeleteFunc(nodes, func(id, _ string) bool { _, known := p.view.machines[id]; return known })
	p.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, helloTimeout)
	defer cancel()
	var wg sync.WaitGroup
	permits := make(chan struct{}, 30)
	for id, addr := range nodes {
		permits <- struct{}{}
		wg.Go(func() {
			defer func() { <-permits }()
			err := p.probe(ctx, addr)
			p.mu.Lock()
			defer p.mu.Unlock()
			switch {
			case errors.Is(err, errNoFiles):
				p.nonStoring[id] = true
			case err == nil:
				delete(p.nonStoring, id)
				fallthrough
			case (ctx.Err() != nil || os.IsTimeout(err)) && !p.nonStoring[id]:
				p.discovery.awaited = append(p.discovery.awaited, id)
			}
		})
	}
	wg.Wait()
	p.discovery.last = time.Now()
	if p.discovery.first.IsZero() {
		p.discovery.first = p.discovery.last
	}
}

var errNoFiles = errors.New("it does not store files")

// probe returns nil if the node at addr stores files.
func (rep *Replicator) probe(ctx context.Context, addr string) error {
	_, err := rep.probeStatus(ctx, addr)
	return err
}

// probeStatus is like probe, and also reports whether that node is read-only.
func (rep *Replicator) probeStatus(ctx context.Context, addr string) (readOnly bool, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+"/hello", nil)
	if err != nil {
		return false, err
	}
	resp, err := rep.transport.RoundTrip(req)
	if err != nil {
		return false, err
	}
	resp.Body.Close()
	if resp.StatusCode != http.StatusNoContent {
		return false, errNoFiles
	}
	return resp.Header.Get(readOnlyHeader) != "", nil
}

// forward asks another node to make a change, since no machine could fetch the files from this one.
func (rep *Replicator) forward(ctx context.Context, change func(context.Context, Remote) (filekeys.Version, error)) (filekeys.Version, error) {
	ctx, leave, err := rep.enter(ctx)
	if err != nil {
		return filekeys.Version{}, err
	}
	defer leave()
	if (rep.RPC() == "" && !rep.cfg.Client) || (rep.app != "" && !rep.storesFiles()) {
		return filekeys.Version{}, errStorageDisabled()
	}
	if _, err := withRetry(ctx, func(ctx context.Context) (any, error) { // once a read has succeeded, this node knows the members
		return rep.etcd.Get(ctx, filekeys.FilesPrefix, clientv3.WithCountOnly())
	}); err != nil {
		return filekeys.Version{}, err
	}
	why := []string{}
	for _, addr := range rep.Nodes() {
		hctx, cancel := context.WithTimeout(ctx, helloTimeout)
		err := rep.probe(hctx, addr)
		cancel()
		if err != nil {
			why = append(why, addr+": "+err.Error())
			continue
		}
		v, err := change(ctx, Remote{Transport: rep.transport, Host: addr})
		v.Dir = "" // the directory is on the other machine
		return v, err
	}
	if ctx.Err() != nil {
		return filekeys.Version{}, context.Cause(ctx)
	}
	return filekeys.Version{}, problem.Refuse(filekeys.ErrNoRoom, "files-copies",
		"no other machine accepts the files from this machine", joinReasons(why), "update the nodes, and make sure that their files.space is not none")
}
