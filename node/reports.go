package node

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/kinds"
	"github.com/quorate/quorate/internal/web"
	"github.com/quorate/quorate/recipes"
)

// A process that uses the node through its socket takes locks with its own client, so the node does
// not see them. The process reports them, and the node adds them to its events.
const (
	reportsPath = "/v1/events"
	reportWait  = time.Second // for one answer; a node that hangs must not hold up its users
	reportsMost = 256         // the maximum number of events in one request, and in the send queue
	reportText  = 512         // the maximum size of one text, in bytes; the node keeps thousands of texts
)

// A report is one event of another process.
type report struct {
	Owner  string  `json:"owner"`
	Events []Event `json:"events"` // without IDs and times
}

// reported are the events that another process may add.
var reported = append(holdEvents("_acquired", "_released", "_lost"), "session_lost", "leadership_acquired", "leadership_released", "leadership_lost")

// holdEvents returns the event types with these suffixes, for locks and similar recipes.
func holdEvents(endings ...string) []string {
	return kinds.OfHolds(func(k kinds.About) (types []string) {
		if k.Name == kinds.Elections.Name { // the events of elections are named leadership_*
			return nil
		}
		for _, end := range endings {
			types = append(types, k.Name+end)
		}
		return types
	})
}

func (n *Node) serveReport(w http.ResponseWriter, r *http.Request) {
	var told report
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 1<<20)).Decode(&told); err != nil {
		refuseReport(w, "the body is not a report of events", err.Error())
		return
	}
	if len(told.Events) > reportsMost {
		refuseReport(w, "there are too many events in one request", fmt.Sprintf("a request may have at most %d", reportsMost))
		return
	}
	for _, e := range told.Events {
		if !slices.Contains(reported, e.Type) {
			refuseReport(w, fmt.Sprintf("%q is not an event that a program may report", e.Type), "the node reports all other events itself")
			return
		}
	}
	for _, e := range told.Events {
		n.events.add(Event{Type: e.Type, Name: brief(e.Name), Text: strings.TrimSpace(brief(e.Text) + " by " + brief(told.Owner) + " through the socket"), Fence: e.Fence})
	}
	web.Answer(w, http.StatusOK, struct{}{})
}

func refuseReport(w http.ResponseWriter, what, why string) {
	web.Answer(w, http.StatusBadRequest, Problem{Code: "request", What: what, Why: why,
		Do: "hold locks by node.Dial, which reports them, or by POST /v1/locks/NAME"})
}

// brief truncates a text that another process has sent.
func brief(text string) string {
	if len(text) <= reportText {
		return text
	}
	return strings.ToValidUTF8(text[:reportText], "") + "…"
}

// A reporter tells the node what a client on its socket holds. It never blocks the client, and its
// goroutine runs only while there is something to send.
type reporter struct {
	to    Remote
	owner string

	mu      sync.Mutex
	waiting []Event
	sending bool
	refused bool // the node has refused a report, as older versions do
	idle    sync.WaitGroup
}

func (r *reporter) tell(e recipes.Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.refused || len(r.waiting) >= reportsMost || !slices.Contains(reported, e.Type) {
		return // a client that takes thousands of locks a second is not reported in full
	}
	r.waiting = append(r.waiting, Event{Type: e.Type, Name: e.Name, Text: e.Text, Fence: e.Fence})
	if !r.sending {
		r.sending = true
		r.idle.Go(r.send)
	}
}

func (r *reporter) send() {
	for {
		r.mu.Lock()
		next := r.waiting
		r.waiting = nil
		if len(next) == 0 || r.refused {
			r.sending = false
			r.mu.Unlock()
			return
		}
		r.mu.Unlock()
		err := r.post(report{r.owner, next})
		r.mu.Lock()
		var no *answerError
		r.refused = r.refused || errors.As(err, &no)
		r.mu.Unlock()
	}
}

func (r *reporter) post(told report) error {
	body, err := json.Marshal(told)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), reportWait)
	defer cancel()
	resp, err := r.to.call(ctx, http.MethodPost, reportsPath, "", bytes.NewReader(body))
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

// reporting is a watcher whose Close waits for the last report. The client's Close calls that method.
type reporting struct {
	clientv3.Watcher
	*reporter
}

func (r reporting) Close() error {
	err := r.Watcher.Close()
	r.idle.Wait()
	return err
}
