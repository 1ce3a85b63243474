package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/internal/web"
	"github.com/quorate/quorate/node/internal/events"
	"github.com/quorate/quorate/recipes"
)

// A process that uses the node through its socket takes locks with its own client, so the node does
// not see them, nor its handlers. The process reports them, and the node adds them to its events, its log
// and its metrics.
const (
	reportsPath = "/v1/events"
	reportWait  = time.Second // for one answer; a node that hangs must not hold up its users
	reportsMost = 256         // the maximum number of events in one request, and in the send queue
	reportEvery = time.Second // how long counts and times are gathered
	reportText  = 512         // the maximum size of one text, in bytes; the node keeps thousands of texts
)

// A report is what has happened in another process. Older nodes refuse Events of a type that they do not
// know, and ignore the other lists.
type report struct {
	Owner    string        `json:"owner"`
	Events   []Event       `json:"events"`             // without IDs and times
	Failures []Event       `json:"failures,omitempty"` // likewise
	Work     []observe.Row `json:"work,omitempty"`     // since the last report
}

// reported are the events that another process may add.
var reported = append(events.OfHolds("_acquired", "_released", "_lost"), "session_lost", "leadership_acquired", "leadership_released", "leadership_lost")

func (n control) serveReport(w http.ResponseWriter, r *http.Request) {
	var sent report
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 1<<20)).Decode(&sent); err != nil {
		refuseReport(w, "the body is not a report of events", err.Error())
		return
	}
	if max(len(sent.Events), len(sent.Failures)) > reportsMost {
		refuseReport(w, "there are too many events in one request", fmt.Sprintf("a request may have at most %d", reportsMost))
		return
	}
	for _, e := range sent.Events {
		if !slices.Contains(reported, e.Type) {
			refuseReport(w, fmt.Sprintf("%q is not an event that a program may report", e.Type), "the node reports all other events itself")
			return
		}
	}
	for _, e := range sent.Events {
		text := brief(e.Text)
		if strings.HasSuffix(e.Type, "_lost") && text != "" {
			text += "; held" // the owner has lost it, and is not who took it away
		}
		n.core.Events.Add(events.Event{Type: e.Type, Name: brief(e.Name), Text: strings.TrimSpace(text + " by " + brief(sent.Owner) + " through the socket"), Fence: e.Fence})
	}
	for _, e := range sent.Failures {
		if c := n.core.Started(); c != nil && observe.Failures[e.Type] != "" { // a newer program may know more types
			c.Warn(recipes.Event{Type: e.Type, Name: brief(e.Name), Text: brief(e.Text) + "; says " + brief(sent.Owner), Fence: e.Fence, Error: e.Error})
		}
	}
	for _, row := range sent.Work {
		row.Name = brief(row.Name)
		n.core.Config().Meter.Add(row)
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
	meter observe.Meter

	mu      sync.Mutex
	waiting report
	due     *time.Timer // sends what the meter has; nil if it is not running
	sending bool
	refused bool // the node has refused a report, as older versions do
	idle    sync.WaitGroup
}

func (r *reporter) add(e recipes.Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	list := &r.waiting.Events
	if observe.Failures[e.Type] != "" {
		list = &r.waiting.Failures
	} else if !slices.Contains(reported, e.Type) {
		return
	}
	if r.refused || len(*list) >= reportsMost {
		return // a client that takes thousands of locks a second is not reported in full
	}
	*list = append(*list, Event{Type: e.Type, Name: e.Name, Text: e.Text, Fence: e.Fence, Error: e.Error})
	r.sendLocked()
}

// measured sends the meter's figures soon, unless they go along with an event before.
func (r *reporter) measured() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.due == nil {
		r.due = time.AfterFunc(reportEvery, r.flush)
	}
}

func (r *reporter) flush() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.due != nil {
		r.due.Stop()
		r.due, r.waiting.Work = nil, append(r.waiting.Work, r.meter.Take()...)
		r.sendLocked()
	}
}

func (r *reporter) sendLocked() {
	if !r.sending {
		r.sending = true
		r.idle.Go(r.send)
	}
}

func (r *reporter) send() {
	for {
		r.mu.Lock()
		next := r.waiting
		r.waiting = report{}
		if len(next.Events)+len(next.Failures)+len(next.Work) == 0 || r.refused {
			r.sending = false
			r.mu.Unlock()
			return
		}
		r.mu.Unlock()
		next.Owner, next.Work = r.owner, append(next.Work, r.meter.Take()...)
		err := r.post(next)
		r.mu.Lock()
		var no *answerError
		r.refused = r.refused || errors.As(err, &no)
		r.mu.Unlock()
	}
}

func (r *reporter) post(sent report) error {
	ctx, cancel := context.WithTimeout(context.Background(), reportWait)
	defer cancel()
	return r.to.post(ctx, reportsPath, sent, nil, func(no *answerError) error { return no })
}

// warn reports a failure of this process to the node, because a Remote has no logger.
func (r Remote) warn(e recipes.Event) {
	sender := reporter{to: r}
	_ = sender.post(report{Owner: fmt.Sprint("process ", os.Getpid()), Failures: []Event{{Type: e.Type, Name: e.Name, Text: e.Text}}})
}

// reporting is a watcher whose Close waits for the last report. The client's Close calls that method.
type reporting struct {
	clientv3.Watcher
	*reporter
}

func (r reporting) Close() error {
	err := r.Watcher.Close()
	r.flush()
	r.idle.Wait()
	return err
}
