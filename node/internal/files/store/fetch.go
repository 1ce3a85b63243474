package store

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/filekeys"
	"github.com/quorate/quorate/internal/wait"
)

const (
	peerTimeout      = 10 * time.Second       // a request fails if the peer sends nothing for this long
	stallTimeout     = time.Minute            // a fetch fails if no part arrives for this long
	hedgeDelay       = 100 * time.Millisecond // after this delay, one more peer is asked for a list
	scheduleInterval = 20 * time.Millisecond
)

// ErrNoSource means that no machine sent the missing parts. The received parts are retained for the next attempt.
var ErrNoSource = errors.New("no machine that has the version can be reached")

// Sources are the machines from which a version can be fetched.
type Sources struct {
	Self      string // this machine's ID
	Attempt   uint64 // each attempt may choose other peers
	Transport http.RoundTripper
	Peers     func() []Peer // called repeatedly, since the peers may change
}

func (o Sources) choosePeers() []Peer { return choosePeers(o.Self, o.Attempt, o.Peers()) }

// List returns the list of a version, from this machine or another.
func (s *Store) List(ctx context.Context, name, sum string, o Sources) (List, error) {
	vs := s.lock(name, false)
	t := vs.complete[sum]
	s.mu.Unlock()
	if t != nil && t.list != nil {
		return t.list, nil
	}
	text, err := s.fetchList(ctx, name, sum, o)
	if err != nil {
		return nil, err
	}
	return readList(text)
}

// fetchList sends hedged requests for a list, so that it does not wait for a dead peer.
func (s *Store) fetchList(ctx context.Context, name, sum string, o Sources) ([]byte, error) {
	if text := s.listText(name, sum); text != nil {
		return text, nil
	}
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	type result struct {
		text []byte
		err  error
	}
	peers := o.choosePeers()
	results, cause := make(chan result, len(peers)), ErrNoSource
	var anyPeer peerState // when any peer last sent data, so that a long list is not fetched several times
	clock := scheduler{start: time.Now().Add(-2 * lagTimeout)}
	limit := int64(maxList)
	if s.cfg.Space > 0 { // a version is charged more than its list
		limit = min(limit, s.cfg.Space)
	}
	for inflight := 0; len(peers) > 0 || inflight > 0; {
		if len(peers) > 0 && (inflight == 0 || clock.isLagging(&anyPeer)) {
			p := peers[0]
			peers, inflight = peers[1:], inflight+1
			wg.Go(func() {
				var a result
				a.err = request(ctx, o.Transport, http.MethodGet, "http://"+p.Addr+"/list/"+name+"/"+sum, nil, func(body io.Reader, _ func()) (err error) {
					a.text, err = io.ReadAll(io.LimitReader(notifyReader{body, func() { clock.markActive(&anyPeer) }}, limit))
					switch {
					case err != nil, checksum(a.text) == sum:
					case int64(len(a.text)) == s.cfg.Space && s.cfg.Space > 0:
						err = errOverLimit("the list of the files alone is too large", s.cfg.Space)
					default:
						err = fmt.Errorf("the list from %s: %w", p.Addr, errHashMismatch)
					}
					return err
				})
				results <- a
			})
		}
		select {
		case a := <-results:
			inflight--
			if a.err == nil || errors.Is(a.err, filekeys.ErrNoRoom) {
				return a.text, a.err
			}
			cause = fmt.Errorf("%w: %v", ErrNoSource, a.err)
		case <-time.After(hedgeDelay):
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
	return nil, cause
}

type notifyReader struct {
	io.Reader
	onRead func()
}

func (n notifyReader) Read(p []byte) (int, error) {
	got, err := n.Reader.Read(p)
	if got > 0 {
		n.onRead()
	}
	return got, err
}

// request sends a request to a peer, and fails if no data arrives for peerTimeout. read must call pauseTimeout before
// it does anything other than reading; the timeout resumes with the next read.
func request(ctx context.Context, transport http.RoundTripper, method, url string, body []byte, read func(body io.Reader, pauseTimeout func()) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timer := time.AfterFunc(peerTimeout, func() { cancel(fmt.Errorf("no response for %v", peerTimeout)) })
	defer timer.Stop()
	req, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s responds %s", req.URL.Host, resp.Status)
	}
	return read(timeoutReader{resp.Body, timer}, func() { timer.Stop() })
}

// A timeoutReader resets a timer before each read.
type timeoutReader struct {
	io.Reader
	timer *time.Timer
}

func (r timeoutReader) Read(p []byte) (int, error) {
	r.timer.Reset(peerTimeout)
	return r.Reader.Read(p)
}

// A fetch downloads one version.
type fetch struct {
	*builder
	t         *tree
	transport http.RoundTripper
	done      chan struct{}

	mu           sync.Mutex // guards what follows
	sched        scheduler
	missing      int   // the number of parts that are not written yet
	remaining    []int // the number of such parts, per entry
	lastProgress time.Time
	lastErr      error // the last error of a request to a peer
}

func newFetch(b *builder, t *tree, o Sources) *fetch {
	return &fetch{builder: b, t: t, transport: o.Transport, done: make(chan struct{}, 1), sched: scheduler{self: o.Self}, remaining: make([]int, len(t.list))}
}

// Fetch gets a version. It asks other machines only for the parts that this machine does not have.
func (s *Store) Fetch(ctx context.Context, name, sum string, o Sources) error {
	defer s.pin(name, sum)()
	text, err := s.fetchList(ctx, name, sum, o)
	if err != nil {
		return err
	}
	l, err := readList(text)
	if err != nil {
		return err
	}
	t := &tree{name: name, sum: sum, list: l, dir: s.path(name, "."+sum), parts: map[hash]position{}, fetching: true}
	_, err = os.Lstat(t.dir)
	resumed := err == nil
	b, err := s.newBuilder(name, sum, "."+sum)
	if err != nil {
		return s.wrapDiskError(err)
	}
	defer b.close()
	vs := s.lock(name, true)
	vs.partial[sum] = t
	s.mu.Unlock()
	err = newFetch(b, t, o).run(ctx, text, resumed, o)
	s.mu.Lock()
	t.fetching = false
	s.mu.Unlock()
	mayResume := ctx.Err() != nil || errors.Is(err, ErrNoSource)
	if err != nil && mayResume && !b.reserved.failed.Load() {
		b.retained = true
		return err
	}
	// Remove the partial version, since disk space may be short.
	s.mu.Lock()
	delete(vs.partial, sum)
	s.mu.Unlock()
	os.RemoveAll(t.dir)
	os.Remove(t.dir + listSuffix)
	if err != nil {
		return s.wrapDiskError(err)
	}
	return nil
}

func (f *fetch) run(ctx context.Context, text []byte, resumed bool, o Sources) error {
	rest, err := f.layOut(f.t.list, resumed)
	if err != nil {
		return err
	}
	if err := f.saveList(text); err != nil {
		return err
	}
	buf, putBuf := getBuffer()
	defer putBuf()
	byHash := map[hash]*missingPart{}
	for _, i := range rest {
		if err := errors.Join(f.prepareFile(ctx, i, resumed, byHash, buf), context.Cause(ctx)); err != nil {
			return err
		}
	}
	if err := f.fetchMissing(ctx, o); err != nil {
		return err
	}
	return f.finish(ctx, f.t.sum, f.t.list, text)
}

// saveList stores the list of a partial version, for other machines and for the next try.
func (f *fetch) saveList(text []byte) error {
	if f.t.dir == "" { // see Retime
		return nil
	}
	if old, _ := f.t.readListFile(); old != nil {
		return nil
	}
	return os.WriteFile(f.t.dir+listSuffix, text, 0o600)
}

// prepareFile creates file i from local parts, and records the others as missing. It reuses the parts of an earlier
// attempt whose hashes match.
func (f *fetch) prepareFile(ctx context.Context, i int, resumed bool, byHash map[hash]*missingPart, buf []byte) error {
	e := &f.t.list[i]
	if resumed {
		resumed = reopen(f.path(e), e)
	}
	var to *os.File
	var err error
	if resumed {
		to, err = os.OpenFile(f.path(e), os.O_RDWR, 0)
	} else {
		to, err = f.create(e)
	}
	if err != nil {
		return err
	}
	defer to.Close()
	for p := range e.numParts() {
		h, at := e.partHash(p), position{int32(i), int32(p)}
		if resumed {
			if _, err := e.read(to, p, buf); err == nil {
				f.publishPart(h, at, 0)
				continue
			}
		}
		if part, ok := f.s.readPart(f.name, h, buf); ok && len(part) == e.partLen(p) {
			if err := f.reserved.write(ctx, to, part, int64(p)*partSize); err != nil {
				return err
			}
			continue
		}
		w := byHash[h]
		if w == nil {
			w = &missingPart{hash: h, size: e.partLen(p)}
			byHash[h] = w
			f.sched.all = append(f.sched.all, w)
			f.missing++
		}
		if w.size != e.partLen(p) {
			return refuseEntry(e.Path, "one of its parts has the same hash as a part of a different size")
		}
		w.positions = append(w.positions, at)
		f.remaining[i]++
	}
	if err := to.Close(); err != nil {
		return err
	}
	if f.remaining[i] == 0 {
		return f.seal(e)
	}
	return nil
}

// reopen makes the file of an earlier try writable. If that is not safe, it removes the file and returns
// false. For example, a file with a second hard link also belongs to a complete version.
func reopen(path string, e *entry) bool {
	fi, err := os.Lstat(path)
	reusable := err == nil && fi.Mode().IsRegular() && fi.Size() <= e.Size
	if reusable && linkCount(fi) == 1 && os.Chmod(path, 0o600) == nil {
		return true
	}
	os.RemoveAll(path)
	return false
}

// publishPart makes a written part available to other machines.
func (f *fetch) publishPart(h hash, at position, received int) {
	f.s.mu.Lock()
	defer f.s.mu.Unlock()
	f.t.parts[h] = at
	f.s.counts.Received += int64(received)
	f.s.partsArrived.Broadcast()
}

// fetchMissing keeps one request open to each peer that can send something, until no part is missing.
func (f *fetch) fetchMissing(ctx context.Context, o Sources) error {
	ctx, fail := context.WithCancelCause(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer fail(nil)
	f.sched.start, f.lastProgress = time.Now(), time.Now()
	tick := time.NewTicker(scheduleInterval)
	defer tick.Stop()
	busy := 0 // guarded by f.mu
	for {
		peers := o.choosePeers()
		f.mu.Lock()
		missing := f.missing
		idle := time.Since(f.lastProgress)
		cause := f.lastErr
		f.sched.setPeers(peers)
		for _, peer := range f.sched.peers {
			if peer.busy || missing == 0 || busy == maxPeers || time.Now().Before(peer.notBefore) {
				continue
			}
			if batch := f.sched.nextBatch(peer); batch != nil {
				peer.busy, busy = true, busy+1
				wg.Go(func() {
					f.fetchFromPeer(ctx, peer, batch, fail)
					f.mu.Lock()
					defer f.mu.Unlock()
					peer.busy, busy = false, busy-1
				})
			}
		}
		f.mu.Unlock()
		switch {
		case missing == 0:
			return nil
		case idle > stallTimeout && cause != nil:
			return fmt.Errorf("%w: %v", ErrNoSource, cause)
		case idle > stallTimeout:
			return ErrNoSource
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-tick.C:
		case <-f.done:
		}
	}
}

// fetchFromPeer keeps requesting parts from one peer while that peer has some to send.
func (f *fetch) fetchFromPeer(ctx context.Context, peer *peerState, batch []*missingPart, fail func(error)) {
	for batch != nil {
		f.mu.Lock()
		if peer.Complete { // the peer had no request until now, so its idle time must not count as lag
			f.sched.markActive(peer)
		}
		f.mu.Unlock()
		got, err := f.fetchBatch(ctx, peer, batch, fail)
		f.mu.Lock()
		f.sched.finishBatch(peer, batch)
		batch = nil
		switch {
		case err != nil:
			f.lastErr, peer.notBefore = err, time.Now().Add(lagTimeout)
			peer.lastActive.Store(-int64(lagTimeout))
		case got > 0:
			batch = f.sched.nextBatch(peer)
		case peer.Complete || !f.sched.hasSource: // pause this peer, so that the other peers are asked
			peer.notBefore = time.Now().Add(partWaitTimeout)
		}
		f.mu.Unlock()
	}
}

func (f *fetch) fetchBatch(ctx context.Context, peer *peerState, batch []*missingPart, fail func(error)) (got int, err error) {
	hashes := make([]byte, 0, len(batch)*sha256.Size)
	for _, w := range batch {
		hashes = append(hashes, w.hash[:]...)
	}
	buf, putBuf := getBuffer()
	defer putBuf()
	url := "http://" + peer.Addr + "/parts/" + f.name
	var corrupt *missingPart
	err = request(ctx, f.transport, http.MethodPost, url+"?unchecked", hashes, func(body io.Reader, pauseTimeout func()) error {
		in := bufio.NewReader(body)
		data := notifyReader{in, func() { f.sched.markActive(peer) }}
		for _, w := range batch {
			var head [4]byte
			if _, err := io.ReadFull(in, head[:]); err != nil {
				return err
			}
			length := binary.BigEndian.Uint32(head[:])
			if length == absentLength {
				continue
			}
			if length != uint32(w.size) {
				return fmt.Errorf("%s sends a part of the wrong size", peer.Addr)
			}
			part := buf[:w.size]
			if _, err := io.ReadFull(data, part); err != nil {
				return err
			}
			if sha256.Sum256(part) != w.hash {
				corrupt = w
				return fmt.Errorf("%s sends a corrupt part", peer.Addr)
			}
			pauseTimeout()
			if err := f.writePart(ctx, w, part); err != nil {
				fail(err)
				return err
			}
			f.sched.markActive(peer)
			got++
		}
		_, err := in.Peek(1) // read to the end, so that the connection can be reused
		if err == io.EOF {
			return nil
		}
		return err
	})
	if corrupt != nil {
		// This request makes the peer check its file. If it fails, the next receiver of that part repeats it.
		_ = request(ctx, f.transport, http.MethodPost, url, corrupt.hash[:], func(io.Reader, func()) error { return nil })
	}
	return got, err
}

// writePart writes a part wherever it belongs, unless another peer was faster.
func (f *fetch) writePart(ctx context.Context, w *missingPart, part []byte) error {
	f.mu.Lock()
	dup := w.done
	w.done = true
	f.mu.Unlock()
	if dup {
		return nil
	}
	for _, at := range w.positions {
		e := &f.t.list[at.entry]
		to, err := os.OpenFile(f.path(e), os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		if err := errors.Join(f.reserved.write(ctx, to, part, int64(at.part)*partSize), to.Close()); err != nil {
			return err
		}
		f.mu.Lock()
		f.remaining[at.entry]--
		complete := f.remaining[at.entry] == 0
		f.lastProgress = time.Now()
		f.mu.Unlock()
		if complete {
			if err := f.seal(e); err != nil {
				return err
			}
		}
	}
	f.publishPart(w.hash, w.positions[0], len(part))
	f.mu.Lock()
	defer f.mu.Unlock()
	f.missing--
	if f.missing == 0 {
		wait.Signal(f.done)
	}
	return nil
}
