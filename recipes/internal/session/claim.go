package session

import (
	"context"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/etcderr"
	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/internal/wait"
)

// A Claim is the key of one attempt in a wait queue. The key is put once at most, and never again after it was deleted.
// The claim with the lowest create revision holds.
type Claim struct {
	WaitQueue *WaitQueue
	Session   *Session
	Key       string
	void      string        // while this key exists, the claim's key cannot be put
	Wake      chan struct{} // signals a change of head, gone or the value
	Forget    func()        // removes the claim from its wait queue; repeated calls do nothing

	tries int // puts that were sent and not refused; owned by the claimant, then by the withdrawal

	once sync.Once // guards out
	out  *Withdrawal

	// Guarded by WaitQueue.mu.
	rev  int64 // create revision; 0 until it is known
	head bool  // it holds, by the wait queue's rule
	gone bool
	held Holder
}

// Enter adds a claim to its wait queue before the key can exist, so the wait queue misses no event of the key.
func (l *WaitQueue) Enter(s *Session) *Claim {
	id := ClaimID(s.ID, s.claims.Add(1))
	cl := &Claim{WaitQueue: l, Session: s, Key: l.Root + id, void: VoidRoot + id, Wake: make(chan struct{}, 1)}
	cl.Forget = sync.OnceFunc(func() {
		l.mu.Lock()
		delete(l.claims, cl.Key)
		l.mu.Unlock()
		l.View.Leave()
		s.use(-1)
	})
	s.use(1)
	l.mu.Lock()
	l.claims[cl.Key] = cl
	l.mu.Unlock()
	return cl
}

func (cl *Claim) nudge() { wait.Signal(cl.Wake) }

// A loss is a holder whose claim is gone.
type loss struct {
	of Holder
	s  *Session
}

func (cl *Claim) goneLocked(ls []loss) []loss {
	if cl.gone {
		return ls
	}
	cl.gone = true
	cl.nudge()
	if cl.held != nil {
		ls = append(ls, loss{cl.held, cl.Session})
	}
	return ls
}

// loseAll tells the holders. The caller holds no lock.
func loseAll(ls []loss) {
	for _, l := range ls {
		if l.of.Lose(ErrKeyGone) {
			defer l.of.Report(ErrKeyGone)
			l.s.hurry() // the whole lease may be gone
		}
	}
}

// Deleted notes that the server found the claim's key deleted. When it returns, the holder has lost
// its lock.
func (cl *Claim) Deleted() {
	cl.WaitQueue.mu.Lock()
	cl.gone = true
	of := cl.held
	cl.WaitQueue.mu.Unlock()
	if of != nil {
		loseAll([]loss{{of, cl.Session}})
	}
}

// Hold makes h the holder of the claim. It returns false if the claim or its session is gone.
func (cl *Claim) Hold(h Holder) bool {
	cl.WaitQueue.mu.Lock()
	gone := cl.gone
	cl.held = h
	cl.WaitQueue.mu.Unlock()
	if !gone && cl.Session.hold(h) {
		return true
	}
	cl.WaitQueue.mu.Lock()
	cl.held = nil
	cl.WaitQueue.mu.Unlock()
	return false
}

// notePresent notes that the wait queue's copy contains the claim. The caller holds WaitQueue.mu. Once the claim holds,
// only a new value wakes its owner.
func (cl *Claim) notePresent(e Entry) {
	cl.rev = e.Rev
	if !cl.head || e.Mod != e.Rev {
		cl.nudge()
	}
}

// Entry returns the claim's key as the wait queue's copy has it; false if the copy lacks it.
func (cl *Claim) Entry() (Entry, bool) {
	cl.WaitQueue.mu.Lock()
	defer cl.WaitQueue.mu.Unlock()
	if i := cl.WaitQueue.indexOf(cl); i >= 0 {
		return cl.WaitQueue.order[i], true
	}
	return Entry{}, false
}

func (cl *Claim) Look() (rev int64, head, gone bool) {
	cl.WaitQueue.mu.Lock()
	defer cl.WaitQueue.mu.Unlock()
	return cl.rev, cl.head, cl.gone
}

// A Position says where a claim is in this process's copy of its wait queue.
type Position struct {
	Order []Entry // valid only during the call
	Limit Limit
	At    int  // the claim's index in Order; -1 if the copy lacks it
	Known bool // the copy contains everything up to the claim's put
	Holds bool
}

// Position calls f with the claim's position. The wait queue does not change meanwhile.
func (cl *Claim) Position(f func(Position)) {
	l := cl.WaitQueue
	l.mu.Lock()
	defer l.mu.Unlock()
	f(Position{Order: l.order, Limit: l.limit, At: l.indexOf(cl), Known: cl.rev != 0 && l.rev >= cl.rev, Holds: cl.head})
}

// confirm notes the server's answer that the claim has been in the wait queue since rev.
func (cl *Claim) confirm(rev int64, head bool) {
	l := cl.WaitQueue
	l.mu.Lock()
	defer l.mu.Unlock()
	cl.rev, l.heardRev = rev, max(l.heardRev, rev)
	cl.head = cl.head || head || l.wasEmptyLocked(rev)
	if l.rev >= rev { // the copy is newer than the put
		cl.gone = cl.gone || l.indexOf(cl) < 0
	}
}

// wasEmptyLocked reports whether the wait queue is known to have been empty right before revision rev. Then a claim
// that was put at rev is the first, and need not wait until the copy shows it. Each change of the store has the next
// revision, so nobody can have come in between.
func (l *WaitQueue) wasEmptyLocked(rev int64) bool {
	whole := len(l.View.Prefix) <= len(l.Root) // see Engine.Part
	return whole && l.rev == rev-1 && len(l.order) == 0 && l.limitKey == ""
}

// Absent is the condition that a key does not exist.
func Absent(key string) clientv3.Cmp {
	return clientv3.Compare(clientv3.CreateRevision(key), "=", 0)
}

// Put sends the claim once. If an earlier try got through, Put finds that one and does not queue twice. With onlyFree
// it puts the claim only into an empty wait queue, where it holds at once. The operations in along are carried out
// together with the put.
//
// The transaction does not ask for the other claims; the local copy shows that when the put arrives in it. A range
// inside the transaction would be slow: the store keeps deleted keys until it is compacted, so every member would walk
// over all claims of the last half minute while it applies the put.
func (cl *Claim) Put(ctx context.Context, value string, onlyFree bool, along ...clientv3.Op) error {
	cl.tries++
	tctx, cancel := context.WithTimeout(ctx, waits(cl.tries))
	defer cancel()
	free := Absent(cl.Key)
	if onlyFree {
		free = Absent(cl.WaitQueue.View.Prefix).WithPrefix()
	}
	txn := cl.WaitQueue.View.Engine.Etcd.Txn(reserveFor(tctx, value)).
		If(free, Absent(cl.void)).
		Then(append(along, clientv3.OpPut(cl.Key, value, clientv3.WithLease(cl.Session.ID)))...)
	if cl.tries > 1 { // else there is nothing of ours to find
		txn = txn.Else(clientv3.OpGet(cl.Key))
	}
	r, err := txn.Commit()
	if err != nil {
		if etcderr.NoEffect(err) {
			cl.tries--
		}
		return err
	}
	switch {
	case r.Succeeded:
		cl.confirm(r.Header.Revision, onlyFree)
	case len(Ranged(r, 0)) > 0:
		cl.confirm(Ranged(r, 0)[0].CreateRevision, onlyFree)
	case onlyFree:
		cl.tries--
		return ErrLocked
	default: // the void key exists: impossible, since only a withdrawal writes it
		cl.markGone()
	}
	return nil
}

// smallClaim is the size in bytes up to which a claim's value may use the reserve of a full store.
const smallClaim = 4 << 10

// reserveFor lets a small claim pass when the store is full. Workers and subscribers need a claim
// before they can free space, and a claim ends with its lease.
func reserveFor(ctx context.Context, value string) context.Context {
	if len(value) > smallClaim {
		return ctx
	}
	return space.Reserve(ctx)
}

// WasSent reports whether a put of the claim was sent and not refused.
func (cl *Claim) WasSent() bool { return cl.tries > 0 }

// Rewrite replaces the value whose revision is mod. It returns the revision of the value that
// stands there now, and whether that is the new value. A late request finds another revision
// and changes nothing. So neither an old value nor a deleted claim comes back.
func (cl *Claim) Rewrite(ctx context.Context, value string, mod int64) (now int64, done bool, err error) {
	tctx, cancel := context.WithTimeout(ctx, TryTimeout)
	defer cancel()
	r, err := cl.WaitQueue.View.Engine.Etcd.Txn(tctx).
		If(clientv3.Compare(clientv3.ModRevision(cl.Key), "=", mod)).
		Then(clientv3.OpPut(cl.Key, value, clientv3.WithLease(cl.Session.ID))).
		Else(clientv3.OpGet(cl.Key)).
		Commit()
	if err != nil {
		return 0, false, err
	}
	if r.Succeeded {
		return r.Header.Revision, true, nil
	}
	kvs := Ranged(r, 0)
	if len(kvs) == 0 {
		cl.markGone()
		return 0, false, nil
	}
	return kvs[0].ModRevision, string(kvs[0].Value) == value, nil
}

func (cl *Claim) markGone() {
	cl.WaitQueue.mu.Lock()
	cl.gone = true
	cl.WaitQueue.mu.Unlock()
}

func Ranged(r *clientv3.TxnResponse, i int) []*mvccpb.KeyValue {
	if i >= len(r.Responses) {
		return nil
	}
	x, ok := r.Responses[i].Response.(*pb.ResponseOp_ResponseRange)
	if !ok {
		return nil
	}
	return x.ResponseRange.Kvs
}
