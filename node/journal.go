package node

import (
	"context"
	"errors"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"time"

	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/text"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/internal/web"
	"github.com/quorate/quorate/node/internal/api"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/events"
	"github.com/quorate/quorate/node/internal/incident"
	"github.com/quorate/quorate/node/internal/records"
)

// JournalOptions specifies which events [Node.Journal] returns; the zero value gives all events of this node.
type JournalOptions struct {
	// Since leaves out the events before that time, by the clock of their machine.
	Since time.Time
	// All merges the journals of all machines by time. It needs no majority, and takes 8 s at most.
	All bool
}

// A Journal is what has happened on one machine or on several.
type Journal struct {
	Events  []Event          `json:"events"`  // oldest first
	Missing []MissingMachine `json:"missing"` // the machines whose events are not among them, or not all

	Incidents []Incident `json:"incidents"` // in those events, by their start
}

// A MissingMachine has not responded, or could not read its journal.
type MissingMachine struct {
	Name string `json:"name"`
	ID   string `json:"id"`  // the node ID
	Why  string `json:"why"` // for display
}

// Journal returns the events of this start and of earlier ones, except those of acquiring and releasing
// locks and semaphores. It returns an error only if ctx is done.
//
// A node keeps its journal in DataDir, in at most 3 MiB; then new events replace the oldest. Events that repeat
// often replace only each other. A power cut costs the events of its last second. The journal belongs to the
// machine, so it stays through a restore, a take-over, a pairing and a reset. A node without DataDir has only its last
// 1,024 events.
//
// The event problem comes again for each new cause of a problem. problem_solved comes only when the node sees
// that the cause has gone, and not while something worse hides it.
//
// The events changed and change_failed are an audit log, in the journal of the node that received the request. They
// cover the methods of Node that change members, data, secrets and applications; the HTTP requests that change a
// recipe; the commands of peer that do so; and [Node.Snapshot], which exports all data. They do not cover a program's
// own recipe calls, nor plain keys. Config.Logger gets each of them too, as the message "audit" at the info level.
func (n *Node) Journal(ctx context.Context, opts ...JournalOptions) (Journal, error) {
	observe.WarnExtraOptions(opts, n.warn)
	all, found, missing := n.reports.Journal(ctx, first(opts).Since, first(opts).All, n.masks.Mask(true))
	if ctx.Err() != nil {
		return Journal{}, wait.Cause(ctx)
	}
	return journalOf(all, found, missing), nil
}

func journalOf(all []events.Event, found []incident.Incident, missing []records.Missing) Journal {
	return Journal{
		Incidents: incidentsOf(found),
		Events:    append([]Event{}, convert(all, eventOf)...),
		Missing:   append([]MissingMachine{}, convert(missing, func(m records.Missing) MissingMachine { return MissingMachine(m) })...),
	}
}

// ReadJournal reads the journal in a data directory, from that time on. No node need run there, and it changes
// nothing. The error wraps [ErrDataDir].
func ReadJournal(dataDir string, since time.Time) (Journal, error) {
	dir := datadir.Dir{Path: dataDir}
	_, err := os.Stat(dir.Journal()[0])
	var all []events.Event
	if err == nil {
		all, err = events.ReadJournal(dir.Journal(), since)
	}
	switch {
	case errors.Is(err, fs.ErrPermission):
		return Journal{}, datadir.Refuse("this user may not read the journal in "+dataDir, err.Error(),
			"run the same command as root, or as the node's user", err)
	case err != nil:
		return Journal{}, datadir.Refuse("there is no journal in "+dataDir, err.Error(),
			"name the data directory of a node that has run with this version", err)
	}
	return journalOf(all, incident.Find([][]events.Event{all}), nil), nil
}

const journalPath = "/v1/journal"

// A changeRecord reports a change that peer made through the etcd socket, where the node cannot identify the caller.
type changeRecord struct {
	Command string `json:"command"`
	Name    string `json:"name"`
}

// commandPattern keeps values out of a text that goes into reports.
var commandPattern = regexp.MustCompile(`^[a-z][a-z0-9 -]{0,119}$`)

func (c control) routeJournal(mux api.Mux) {
	mux.HandleFunc("GET "+journalPath, func(w http.ResponseWriter, r *http.Request) {
		http.NewResponseController(w).SetReadDeadline(time.Time{}) // the server's read timeout would end the call
		q := r.URL.Query()
		o := JournalOptions{All: q.Get("all_machines") == "true"}
		if since := q.Get("since"); q.Has("since") {
			if ago, err := text.ParseDuration(since); err == nil && ago >= 0 {
				o.Since = time.Now().Add(-ago)
			} else if o.Since, err = time.Parse(time.RFC3339, since); err != nil {
				web.WriteJSON(w, http.StatusBadRequest, Problem{Code: "request", What: "since is " + problem.ShellQuote(truncateText(since)),
					Why: "that is neither a duration nor a time", Do: "write since=12h, or since=2026-01-31T08:00:00Z"})
				return
			}
		}
		j, err := c.Journal(r.Context(), o)
		respond(w, j, err)
	})
	mux.HandleFunc("GET "+reportPath, c.serveArchive)
}

func (c control) recordChange(ctx context.Context, record changeRecord) (any, error) {
	if !commandPattern.MatchString(record.Command) {
		return nil, &Error{Problem: Problem{
			Code: "request",
			What: "the change was not recorded",
			Why:  "its command must be up to 120 characters from a-z, 0-9, space and -",
			Do:   "leave values out of it",
		}}
	}
	c.reports.Record(ctx, api.ChangeEvent(api.CallerOf(ctx), record.Command, truncateText(record.Name), nil))
	return struct{}{}, nil
}

// Journal is [Node.Journal] of the remote node.
func (r Remote) Journal(ctx context.Context, opts ...JournalOptions) (j Journal, err error) {
	observe.WarnExtraOptions(opts, r.warn)
	q := url.Values{}
	if since := first(opts).Since; !since.IsZero() {
		q.Set("since", since.UTC().Format(time.RFC3339Nano))
	}
	if first(opts).All {
		q.Set("all_machines", "true")
	}
	err = r.fetch(ctx, http.MethodGet, journalPath+"?"+q.Encode(), nil, &j, wrapWith(ErrSocket))
	return j, err
}

// RecordChange adds the event changed to the journal of the remote node, with this process and its user as
// Event.By. A tool calls it after it has changed a recipe for an operator through [Dial]. command is up to 120
// characters from a-z, 0-9, space and "-", such as "setting set". name is what was changed. Both go into reports.
func (r Remote) RecordChange(ctx context.Context, command, name string) error {
	return r.post(ctx, journalPath, changeRecord{command, name}, nil, wrapWith(ErrSocket))
}
