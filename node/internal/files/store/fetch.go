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
	silence  = 10 * time.Second       // a request fails if the peer sends nothing for this long
	stalled  = time.Minute            // a fetch fails if no part arrives for this long
	hedge    = 100 * time.Millisecond // after this delay, one more peer is asked for a list
	lookPace = 20 * time.Millisecond
)

// ErrNoSource says that no machine sent the missing parts. The received parts stay for the next try.
var ErrNoSource = errors.New("no machine that has the version can be reached")

// Others are the machines from which a version can be fetched.
type Others struct {
	Self  string // this machine's ID
	Try   uint64 // counts the tries; each try may choose other peers
	Web   http.RoundTripper
	Peers func() []Peer // called repeatedly, since the peers may change
}

func (o Others) chosen() []Peer { return choose(o.Self, o.Try, o.Peers()) }

// List returns the list of a version, from this machine or another.
func (s *Store) List(ctx context.Context, name, sum string, o Others) (List, error) {
	sh := s.lock(name, false)
	t := sh.whole[sum]
	s.mu.Unlock()
	if t != nil && t.list != nil {
		return t.list, nil
	}
	text, err := s.getList(ctx, name, sum, o)
	if err != nil {
		return nil, err
	}
	return readList(text)
}

// getList asks one peer after another for a list. It does not wait for a silent peer, which may be dead.
func (s *Store) getList(ctx context.Context, name, sum string, o Others) ([]byte, error) {
	if text := s.listText(name, sum); text != nil {
		return text, nil
	}
	ctx, cancel := context.WithCancel(ctx)
	var asking sync.WaitGroup
	defer asking.Wait()
	defer cancel()
	type answer struct {
		text []byte
		err  error
	}
	peers := o.chosen()
	answers, why := make(chan answer, len(peers)), ErrNoSource
	var flowing link // when any peer last sent data, so that a long list is not fetched several times
	clock := shares{began: time.Now().Add(-2 * lag)}
	most := int64(maxList)
	if s.cfg.Space > 0 { // a version counts more than its list
		most = min(most, s.cfg.Space)
	}
	for open := 0; len(peers) > 0 || open > 0; {
		if len(peers) > 0 && (open == 0 || clock.late(&flowing)) {
			p := peers[0]
			peers, open = peers[1:], open+1
			asking.Go(func() {
				var a answer
				a.err = request(ctx, o.Web, http.MethodGet, "http://"+p.Addr+"/list/"+name+"/"+sum, nil, func(body io.Reader, _ func()) (err error) {
					switch a.text, err = io.ReadAll(io.LimitReader(notifying{body, func() { clock.hear(&flowing) }}, most)); {
					case err != nil, sumOf(a.text) == sum:
					case int64(len(a.text)) == s.cfg.Space && s.cfg.Space > 0:
						err = overLimit("the list of the files alone is too large", s.cfg.Space)
					default:
						err = fmt.Errorf("the list from %s: %w", p.Addr, errDiffers)
					}
					return err
				})
				answers <- a
			})
		}
		select {
		case a := <-answers:
			open--
			if a.err == nil || errors.Is(a.err, filekeys.ErrNoRoom) {
				return a.text, a.err
			}
			why = fmt.Errorf("%w: %v", ErrNoSource, a.err)
		case <-time.After(hedge):
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
	return nil, why
}

// notifying calls heard after each read.
type notifying struct {
	io.Reader
	heard func()
}

func (n notifying) Read(p []byte) (int, error) {
	got, err := n.Reader.Read(p)
	if got > 0 {
		n.heard()
	}
	return got, err
}

// request sends a request to a peer, and gives up if the peer is silent for too long. The callback read
// must call rest before it does anything other than reading. Calling rest suspends the timeout until the
// callback reads again.
func request(ctx context.Context, web http.RoundTripper, method, url string, body []byte, read func(body io.Reader, rest func()) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silent := time.AfterFunc(silence, func() { cancel(fmt.Errorf("no response for %v", silence)) })
	defer silent.Stop()
	req, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	resp, err := web.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s responds %s", req.URL.Host, resp.Status)
	}
	return read(watched{resp.Body, silent}, func() { silent.Stop() })
}

// watched resets the silence timer before each read.
type watched struct {
	io.Reader
	silent *time.Timer
}

func (w watched) Read(p []byte) (int, error) {
	w.silent.Reset(silence)
	return w.Reader.Read(p)
}

// A fetch gets one version.
type fetch struct {
	*builder
	t     *tree
	web   http.RoundTripper
	moved chan struct{}

	mu      sync.Mutex // guards what follows
	shares  shares
	missing int   // the number of parts that are not written yet
	left    []int // the number of such parts, per entry
	last    time.Time
	silent  error // the last error of a request to a peer
}

func newFetch(b *builder, t *tree, o Others) *fetch {
	return &fetch{builder: b, t: t, web: o.Web, moved: make(chan struct{}, 1), shares: shares{self: o.Self}, left: make([]int, len(t.list))}
}

// Fetch gets a version. It asks other machines only for the parts that this machine does not have.
func (s *Store) Fetch(ctx context.Context, name, sum string, o Others) error {
	defer s.pin(name, sum)()
	text, err := s.getList(ctx, name, sum, o)
	if err != nil {
		return err
	}
	l, err := readList(text)
	if err != nil {
		return err
	}
	t := &tree{name: name, sum: sum, list: l, dir: s.path(name, "."+sum), parts: map[hash]position{}, coming: true}
	_, err = os.Lstat(t.dir)
	resumed := err == nil
	b, err := s.build(name, sum, "."+sum)
	if err != nil {
		return s.explain(err)
	}
	defer b.close()
	sh := s.lock(name, true)
	sh.partial[sum] = t
	s.mu.Unlock()
	err = newFetch(b, t, o).run(ctx, text, resumed, o)
	s.mu.Lock()
	t.coming = false
	s.mu.Unlock()
	if err != nil && (ctx.Err() != nil || errors.Is(err, ErrNoSource)) && !b.room.failed.Load() {
		b.kept = true
		return err
	}
	// Remove the partial copy: it must not use disk space, which may be short.
	s.mu.Lock()
	delete(sh.partial, sum)
	s.mu.Unlock()
	os.RemoveAll(t.dir)
	os.Remove(t.dir + listSuffix)
	if err != nil {
		return s.explain(err)
	}
	return nil
}

func (f *fetch) run(ctx context.Context, text []byte, resumed bool, o Others) error {
	rest, err := f.layOut(f.t.list, resumed)
	if err != nil {
		return err
	}
	if err := f.keepList(text); err != nil {
		return err
	}
	buf, giveBack := buffer()
	defer giveBack()
	byHash := map[hash]*wanted{}
	for _, i := range rest {
		if err := errors.Join(f.prepare(ctx, i, resumed, byHash, buf), context.Cause(ctx)); err != nil {
			return err
		}
	}
	if err := f.askAll(ctx, o); err != nil {
		return err
	}
	return f.finish(ctx, f.t.sum, f.t.list, text)
}

// keepList stores the list of a partial version, for other machines and for the next try.
func (f *fetch) keepList(text []byte) error {
	if f.t.dir == "" { // see Retime
		return nil
	}
	if old, _ := f.t.text(); old != nil {
		return nil
	}
	return os.WriteFile(f.t.dir+listSuffix, text, 0o600)
}

// prepare creates file i from the parts that this machine has, and records the other parts as wanted. It
// reuses the parts from an earlier try whose hashes are right.
func (f *fetch) prepare(ctx context.Context, i int, resumed bool, byHash map[hash]*wanted, buf []byte) error {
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
	for p := range e.parts() {
		h, at := e.part(p), position{int32(i), int32(p)}
		if resumed {
			if _, err := e.read(to, p, buf); err == nil {
				f.offer(h, at, 0)
				continue
			}
		}
		if part, ok := f.s.readPart(f.name, h, buf); ok && len(part) == e.partLen(p) {
			if err := f.room.write(ctx, to, part, int64(p)*partSize); err != nil {
				return err
			}
			continue
		}
		w := byHash[h]
		if w == nil {
			w = &wanted{hash: h, size: e.partLen(p)}
			byHash[h], f.shares.all, f.missing = w, append(f.shares.all, w), f.missing+1
		}
		if w.size != e.partLen(p) {
			return refuseEntry(e.Path, "one of its parts has the same hash as a part of a different size")
		}
		w.positions = append(w.positions, at)
		f.left[i]++
	}
	if err := to.Close(); err != nil {
		return err
	}
	if f.left[i] == 0 {
		return f.seal(e)
	}
	return nil
}

// reopen makes the file of an earlier try writable. If that is not safe, it removes the file and returns
// false. For example, a file with a second hard link also belongs to a whole version.
func reopen(path string, e *entry) bool {
	fi, err := os.Lstat(path)
	if err == nil && fi.Mode().IsRegular() && fi.Size() <= e.Size && names(fi) == 1 && os.Chmod(path, 0o600) == nil {
		return true
	}
	os.RemoveAll(path)
	return false
}

// offer lets other machines have a part that is written.
func (f *fetch) offer(h hash, at position, received int) {
	f.s.mu.Lock()
	defer f.s.mu.Unlock()
	f.t.parts[h] = at
	f.s.counts.Received += int64(received)
	f.s.came.Broadcast()
}

// askAll keeps one request open to each peer that can send something, until no part is missing.
func (f *fetch) askAll(ctx context.Context, o Others) error {
	ctx, fail := context.WithCancelCause(ctx)
	var asking sync.WaitGroup
	defer asking.Wait()
	defer fail(nil)
	f.shares.began, f.last = time.Now(), time.Now()
	tick := time.NewTicker(lookPace)
	defer tick.Stop()
	busy := 0 // guarded by f.mu
	for {
		peers := o.chosen()
		f.mu.Lock()
		missing := f.missing
		idle := time.Since(f.last)
		why := f.silent
		f.shares.update(peers)
		for _, l := range f.shares.links {
			if l.busy || missing == 0 || busy == maxPeers || time.Now().Before(l.after) {
				continue
			}
			if batch := f.shares.next(l); batch != nil {
				l.busy, busy = true, busy+1
				asking.Go(func() {
					f.askOn(ctx, l, batch, fail)
					f.mu.Lock()
					defer f.mu.Unlock()
					l.busy, busy = false, busy-1
				})
			}
		}
		f.mu.Unlock()
		switch {
		case missing == 0:
			return nil
		case idle > stalled && why != nil:
			return fmt.Errorf("%w: %v", ErrNoSource, why)
		case idle > stalled:
			return ErrNoSource
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-tick.C:
		case <-f.moved:
		}
	}
}

// askOn keeps requesting parts from one peer while that peer has some to send.
func (f *fetch) askOn(ctx context.Context, l *link, batch []*wanted, fail func(error)) {
	for batch != nil {
		f.mu.Lock()
		if l.Whole { // the peer was not asked until now, so its earlier silence must not count as a delay
			f.shares.hear(l)
		}
		f.mu.Unlock()
		got, err := f.ask(ctx, l, batch, fail)
		f.mu.Lock()
		f.shares.answered(l, batch)
		switch batch = nil; {
		case err != nil:
			f.silent, l.after = err, time.Now().Add(lag)
			l.heard.Store(-int64(lag))
		case got > 0:
			batch = f.shares.next(l)
		case l.Whole || !f.shares.source: // pause this peer, so that the other peers are asked
			l.after = time.Now().Add(partsWait)
		}
		f.mu.Unlock()
	}
}

func (f *fetch) ask(ctx context.Context, l *link, batch []*wanted, fail func(error)) (got int, err error) {
	hashes := make([]byte, 0, len(batch)*sha256.Size)
	for _, w := range batch {
		hashes = append(hashes, w.hash[:]...)
	}
	buf, giveBack := buffer()
	defer giveBack()
	url := "http://" + l.Addr + "/parts/" + f.name
	var corrupt *wanted
	err = request(ctx, f.web, http.MethodPost, url+"?unchecked", hashes, func(body io.Reader, rest func()) error {
		in := bufio.NewReader(body)
		data := notifying{in, func() { f.shares.hear(l) }}
		for _, w := range batch {
			var head [4]byte
			if _, err := io.ReadFull(in, head[:]); err != nil {
				return err
			}
			length := binary.BigEndian.Uint32(head[:])
			if length == absent {
				continue
			}
			if length != uint32(w.size) {
				return fmt.Errorf("%s sends a part of the wrong size", l.Addr)
			}
			part := buf[:w.size]
			if _, err := io.ReadFull(data, part); err != nil {
				return err
			}
			if sha256.Sum256(part) != w.hash {
				corrupt = w
				return fmt.Errorf("%s sends a corrupt part", l.Addr)
			}
			rest()
			if err := f.store(ctx, w, part); err != nil {
				fail(err)
				return err
			}
			f.shares.hear(l)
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
		_ = request(ctx, f.web, http.MethodPost, url, corrupt.hash[:], func(io.Reader, func()) error { return nil })
	}
	return got, err
}

// store writes a part wherever it belongs, unless another peer was faster.
func (f *fetch) store(ctx context.Context, w *wanted, part []byte) error {
	f.mu.Lock()
	twice := w.done
	w.done = true
	f.mu.Unlock()
	if twice {
		return nil
	}
	for _, at := range w.positions {
		e := &f.t.list[at.entry]
		to, err := os.OpenFile(f.path(e), os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		if err := errors.Join(f.room.write(ctx, to, part, int64(at.part)*partSize), to.Close()); err != nil {
			return err
		}
		f.mu.Lock()
		f.left[at.entry]--
		whole := f.left[at.entry] == 0
		f.last = time.Now()
		f.mu.Unlock()
		if whole {
			if err := f.seal(e); err != nil {
				return err
			}
		}
	}
	f.offer(w.hash, w.positions[0], len(part))
	f.mu.Lock()
	defer f.mu.Unlock()
	f.missing--
	if f.missing == 0 {
		wait.Signal(f.moved)
	}
	return nil
}
