//go:build full

package seeds_test

import (
	"context"
	"encoding/json"
	"path"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes"
)

// A queueChecker knows what became of each job.
type queueChecker struct {
	t *testing.T
	w *world

	mu      sync.Mutex
	jobs    map[string]*jobSeen
	owners  map[int64]map[string]string // the lease of the item's holder, by revision and key
	revoked map[string]bool             // leases that were revoked externally
	cut     cut                         // of a condition queue
}

func newQueueChecker(w *world) *queueChecker {
	qc := &queueChecker{t: w.t, w: w, jobs: map[string]*jobSeen{}, owners: map[int64]map[string]string{}, revoked: map[string]bool{}}
	ctx := w.t.Context()
	for _, prefix := range []string{queueKeys, conditionKeys} {
		ch := w.v.Server().Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithFilterDelete(), clientv3.WithCreatedNotify())
		<-ch
		go func() {
			for r := range ch {
				qc.apply(r.Events)
			}
		}()
	}
	return qc
}

func (qc *queueChecker) apply(events []*clientv3.Event) {
	qc.mu.Lock()
	defer qc.mu.Unlock()
	for _, e := range events {
		key, value := string(e.Kv.Key), string(e.Kv.Value)
		if strings.HasSuffix(key, "/q/cut") {
			var c cut
			if err := json.Unmarshal(e.Kv.Value, &c); err != nil || c.Generation != qc.cut.Generation+1 || !qc.cut.before(c) {
				qc.t.Errorf("opened up to %+v (%v), after %+v", c, err, qc.cut)
			}
			qc.cut = c
			continue
		}
		_, owner, _ := strings.Cut(value, `"owner":"`)
		owner, _, _ = strings.Cut(owner, ".")
		if qc.owners[e.Kv.ModRevision] == nil {
			qc.owners[e.Kv.ModRevision] = map[string]string{}
		}
		qc.owners[e.Kv.ModRevision][key] = owner
	}
}

// A cut says up to which item a condition queue is open.
type cut struct {
	Generation int
	Revision   int64
	ID         string
}

func (c cut) before(o cut) bool {
	return c.Revision < o.Revision || (c.Revision == o.Revision && c.ID < o.ID)
}

type jobSeen struct {
	acknowledged int       // enqueues
	ready        time.Time // not before
	deliveries   int
	removed      bool // or it may have been
	job          job
}

func (qc *queueChecker) markRevoked(lease string) {
	qc.mu.Lock()
	defer qc.mu.Unlock()
	qc.revoked[lease] = true
}

// enqueuing is called before the first enqueue of b, which must not be delivered before ready.
func (qc *queueChecker) enqueuing(b job, ready time.Time) {
	qc.mu.Lock()
	defer qc.mu.Unlock()
	qc.jobs[b.Name] = &jobSeen{job: b, ready: ready}
}

func (qc *queueChecker) enqueued(b job) {
	qc.mu.Lock()
	defer qc.mu.Unlock()
	qc.jobs[b.Name].acknowledged++
}

// removing is called before an attempt to remove b.
func (qc *queueChecker) removing(b job) {
	qc.mu.Lock()
	defer qc.mu.Unlock()
	qc.jobs[b.Name].removed = true
}

func (qc *queueChecker) first(b job) bool {
	qc.mu.Lock()
	defer qc.mu.Unlock()
	return qc.jobs[b.Name].deliveries == 1
}

// checkDelivery compares a new delivery with the server's state.
func (qc *queueChecker) checkDelivery(d *recipes.Delivery[job]) {
	qc.mu.Lock()
	s := qc.jobs[d.Value.Name]
	s.deliveries++
	early := time.Until(s.ready)
	qc.mu.Unlock()
	if early > 0 {
		qc.t.Errorf("%s was delivered %v before its delay was over", d.Value.Name, early)
	}
	if d.Attempt > 4 {
		qc.t.Errorf("attempt %d of %s, of 4", d.Attempt, d.Value.Name)
	}
	qc.checkHeld(d)
}

// checkHeld checks that a valid delivery's item is neither settled nor held by another consumer, and that no older item
// has the same key.
func (qc *queueChecker) checkHeld(d *recipes.Delivery[job]) {
	if !d.Valid() {
		return
	}
	guard := d.Guard()
	own := string(guard.KeyBytes())
	// The Get makes the transaction linearizable: the store notifies watchers just before other readers see a change.
	r, err := qc.w.v.Server().Txn(context.Background()).If(guard).Then(clientv3.OpGet(own)).Commit()
	if err != nil {
		qc.t.Fatal(err)
	}
	if !d.Valid() {
		return
	}
	if !r.Succeeded {
		time.Sleep(time.Microsecond) // for the watch
		qc.mu.Lock()
		defer qc.mu.Unlock()
		if qc.revoked[qc.owners[d.Fence()][own]] {
			return // the holder cannot know of the revocation yet
		}
		qc.t.Errorf("%s is valid at fence %d, but settled or held by another consumer", d.Value.Name, d.Fence())
		return
	}
	if strings.HasPrefix(own, conditionKeys) {
		qc.checkOpened(d, cut{0, r.Responses[0].GetResponseRange().Kvs[0].CreateRevision, path.Base(own)})
	}
	if d.Key == "" && !strings.Contains(own, "/strict/") {
		return
	}
	its := qc.w.keys(own[:strings.LastIndexByte(own, '/')+1])
	for _, it := range its {
		if it.key == own {
			for _, other := range its {
				if sameOrder(it.value, other.value) && (other.rev < it.rev || (other.rev == it.rev && other.key < it.key)) {
					qc.t.Errorf("%s was begun before %v, which is older and has the same key", d.Value.Name, other)
				}
			}
		}
	}
}

// checkOpened checks that the condition queue was opened up to d before d was delivered.
func (qc *queueChecker) checkOpened(d *recipes.Delivery[job], place cut) {
	time.Sleep(time.Microsecond) // for the watch
	qc.mu.Lock()
	defer qc.mu.Unlock()
	if qc.cut.before(place) {
		qc.t.Errorf("%s, at %+v, was delivered while the queue was open up to %+v", d.Value.Name, place, qc.cut)
	}
}

// sameOrder compares the keys in two items' labels.
func sameOrder(a, b string) bool { return orderKey(a) == orderKey(b) }

func orderKey(value string) string {
	label := strings.Split(value, "\n")[1]
	_, key, found := strings.Cut(label, `"key":"`)
	if !found {
		return ""
	}
	return key[:1]
}

func (qc *queueChecker) died(it recipes.Item[job]) {
	b := it.Value
	if !b.Never && it.Attempt < 4 {
		qc.t.Errorf("%s died after %d attempts: %s", b.Name, it.Attempt, it.Why)
	}
}

// checkFinal checks the done and dead items once the queues are empty.
func (qc *queueChecker) checkFinal(dead map[string]bool, done map[string]int64) {
	qc.mu.Lock()
	defer qc.mu.Unlock()
	for name, s := range qc.jobs {
		switch {
		case s.removed:
		case s.acknowledged > 0 && s.deliveries == 0 && !dead[name]:
			qc.t.Errorf("%s was acknowledged and never delivered", name)
		case s.job.Never && s.acknowledged > 0 && !dead[name]:
			qc.t.Errorf("%s was rejected and is no dead letter", name)
		case s.job.Marks && s.acknowledged > 0 && !dead[name] && done[name] != 1:
			qc.t.Errorf("%s was settled %d times with its operation", name, done[name])
		case dead[name] && done[name] != 0:
			qc.t.Errorf("%s is done and dead", name)
		}
	}
}
