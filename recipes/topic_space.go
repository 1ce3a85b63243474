package recipes

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes/internal/line"
)

const (
	spaceAfter = 1 << 20                // bytes that a client publishes between two questions
	spacePoll  = 100 * time.Millisecond // between two questions while publishers wait
	spaceTrim  = 2 * time.Second        // between two looks for old messages while publishers wait
	spaceBatch = 200                    // bytes that a batch takes beside its value
)

// topicSpace keeps a client's topics from filling the database. Dropped messages stay there as history
// until the members compact it, which they do every few seconds once three quarters are in use.
// Publishers wait from that level on. With a lower threshold they could wait for more than a
// minute.
type topicSpace struct {
	mu      sync.Mutex
	written int  // bytes since the last question
	due     int  // at which to ask again; 0 before the first message
	asks    bool // a goroutine does
	full    bool
	free    wait.News // of the end of full

	largest string    // the largest topics, for people
	listed  time.Time // when they were
}

// count notes a batch, and asks in the background if that is due.
func (s *topicSpace) count(c *Client, bytes int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.due == 0 {
		s.due = 1 + rand.IntN(spaceAfter) // else processes that began together would all ask late
	}
	if s.written += bytes + spaceBatch; s.written >= s.due && !s.asks {
		s.written, s.due = 0, spaceAfter
		s.asks = c.engine.Go(func() { s.watch(c) })
	}
}

// watch asks until the database has room. Meanwhile it trims all topics, since no publish does.
func (s *topicSpace) watch(c *Client) {
	var trimmed time.Time
	for ctx := c.engine.Open; ; wait.Sleep(ctx, spacePoll) {
		full := c.databaseFull(ctx)
		s.mu.Lock()
		s.full, s.asks = full, full
		list := full && (s.listed.IsZero() || time.Since(s.listed) > time.Minute)
		if !full {
			s.free.Tell()
		}
		s.mu.Unlock()
		if !full {
			return
		}
		if list {
			largest := c.largestTopics(ctx)
			s.mu.Lock()
			s.largest, s.listed = largest, time.Now()
			s.mu.Unlock()
		}
		if time.Since(trimmed) >= spaceTrim {
			tctx, cancel := context.WithTimeout(ctx, line.TryTimeout)
			_ = c.TrimTopics(tctx) // it is tried again
			cancel()
			trimmed = time.Now()
		}
	}
}

// databaseFull reports whether a member says that three quarters of its quota are in use.
func (c *Client) databaseFull(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, line.TryTimeout)
	defer cancel()
	endpoints := c.engine.Etcd.Endpoints()
	if len(endpoints) == 0 {
		endpoints = []string{""} // a client in the member's process
	}
	for _, endpoint := range endpoints {
		if r, err := c.engine.Etcd.Status(ctx, endpoint); err == nil {
			return r.DbSizeQuota > 0 && r.DbSizeInUse > r.DbSizeQuota/4*3
		}
	}
	return false
}

func (c *Client) largestTopics(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, line.TryTimeout)
	defer cancel()
	all, _ := c.Topics(ctx) // the error is as true without them
	slices.SortStableFunc(all, func(a, b TopicInfo) int { return cmp.Compare(b.Bytes, a.Bytes) })
	var names []string
	for _, t := range all[:min(len(all), 3)] {
		names = append(names, fmt.Sprintf("%q (%.1f MiB)", t.Name, float64(t.Bytes)/(1<<20)))
	}
	return strings.Join(names, ", ")
}

// await waits while the database is too full for topics.
func (s *topicSpace) await(ctx context.Context, t *topic) error {
	for {
		s.mu.Lock()
		if !s.full {
			s.mu.Unlock()
			return nil
		}
		free, largest := s.free.Next(), s.largest
		s.mu.Unlock()
		if ctx.Err() != nil {
			return t.fullError(ctx, largest)
		}
		select {
		case <-free:
		case <-ctx.Done():
		case <-t.c.engine.Open.Done():
			return line.ClosedError()
		}
	}
}
