package core

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"os/user"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/kinds"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/diagnosis"
	"github.com/quorate/quorate/node/internal/events"
)

// openJournal comes after the directory has proven to be this node's: Start writes nothing into a
// directory that it refuses.
func (n *Core) openJournal() {
	if n.Temporary {
		return
	}
	boot := procText("sys/kernel/random/boot_id")
	_, alive := n.Dir.LastWrite()
	n.Journal = events.OpenJournal(n.Events, events.JournalConfig{Files: n.Dir.Journal(), KeepFree: diagnosis.MinFreeBytes, Machine: n.cfg.Name,
		Boot: cmp.Or(boot[:min(len(boot), 8)], events.UnknownBoot), Alive: alive, Logger: n.Log})
}

// procText returns a file below /proc, or "" on a system that lacks it.
func procText(name string) string {
	text, _ := os.ReadFile("/proc/" + name)
	return strings.TrimSpace(string(text))
}

// A process is the other end of a Unix socket, as the kernel names it.
type process struct {
	pid int    // 0 if it is not known, as in another PID namespace
	uid string // empty if it is not known
}

// String names the process and its user. Behind sudo or su, it also names the user who has logged in.
func (p process) String() string {
	name := func(uid string) string {
		if u, err := user.LookupId(uid); err == nil {
			return u.Username
		}
		return "user " + uid
	}
	if p.uid == "" {
		return "a user of the socket"
	}
	who := name(p.uid)
	if p.pid <= 0 {
		return who
	}
	const nobody = "4294967295"
	if login := procText(fmt.Sprint(p.pid, "/loginuid")); login != "" && login != nobody && login != p.uid {
		who = name(login) + " as " + who
	}
	return fmt.Sprintf("%s (%s)", who, strings.TrimSpace(fmt.Sprint("process ", p.pid, " ", procText(fmt.Sprint(p.pid, "/comm")))))
}

// Who names the process that has sent the request with that context. Without a request, that is this process.
func Who(ctx context.Context) string {
	if p, ok := ctx.Value(callerKey{}).(process); ok {
		return p.String()
	}
	return process{os.Getpid(), strconv.Itoa(os.Geteuid())}.String()
}

// Changed returns the event of a change that a person has asked for. command has the words of peer's command
// for it, and name is its object, if it has one. Of err it keeps only the code, since an error may quote input.
func Changed(by, command, name string, err error) events.Event {
	e := events.Event{Type: "changed", Name: name, Text: command, By: by}
	if err != nil {
		e.Type, e.Text = "change_failed", command+": refused, or not finished"
	}
	if p := (*problem.Error)(nil); errors.As(err, &p) {
		e.Text += " (" + p.Code + ")"
	}
	return e
}

// Changing is called before such a change, while the caller's process surely lives. The function that it
// returns records the change with its result, and returns that result.
func (n *Core) Changing(ctx context.Context, command, name string) func(error) error {
	by := Who(ctx)
	return func(err error) error {
		n.Events.Add(Changed(by, command, name, err))
		return err
	}
}

// ChangedStopped records a change that this process has made to the directory of a stopped node.
func ChangedStopped(dir datadir.Dir, command, name string) {
	if !dir.HasJournal() {
		return
	}
	lock, err := dir.Lock()
	if err != nil {
		return // a node has started meanwhile, and the journal is that node's now
	}
	defer lock.Unlock()
	log := events.NewLog()
	cfg := events.JournalConfig{Files: dir.Journal(), KeepFree: diagnosis.MinFreeBytes, Logger: slog.New(slog.DiscardHandler)}
	defer events.OpenJournal(log, cfg).Close()
	log.Add(Changed(Who(context.Background()), command, name, nil))
}

// Recorded records who has changed a recipe over HTTP. app names the application, if the routes are one's.
func (n *Core) Recorded(app string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		path := "/" + strings.TrimPrefix(r.URL.EscapedPath(), "/")
		if !isChange(r.Method, path) {
			next.ServeHTTP(w, r)
			return
		}
		by := n.RemoteCaller(r)
		if p, ok := r.Context().Value(callerKey{}).(process); ok {
			by = p.String()
		}
		answer := &statusWriter{w, http.StatusOK}
		next.ServeHTTP(answer, r)
		if answer.status < http.StatusMultipleChoices {
			n.Events.Add(Changed(by, r.Method+" "+itemID.ReplaceAllString(path, "$1/ID"), app, nil))
		}
	})
}

// itemID finds the ID of an item in a path. It stays out of the journal's texts, since users may choose it.
var itemID = regexp.MustCompile(`^(/v1/queues/[^/]+/[^/]+)/[^/]+`)

// isChange tells the requests that change a recipe from those that use it: holding, enqueueing and publishing.
// It lists the uses, so a new route counts as a change.
func isChange(method, path string) bool {
	rest, ok := strings.CutPrefix(path, "/v1/")
	if !ok || method == http.MethodGet || method == http.MethodHead || method == http.MethodOptions {
		return false
	}
	parts := strings.Split(rest, "/") // kind, name, and what is below
	if len(parts) < 2 || !slices.ContainsFunc(kinds.All(), func(k kinds.Kind) bool { return k.Plural == parts[0] }) {
		return false
	}
	use := len(parts) == 2 || parts[2] == "subscribers" || len(parts) == 3 && slices.Contains([]string{"items", "messages", "consumers"}, parts[2])
	return method != http.MethodPost || !use
}

type statusWriter struct {
	http.ResponseWriter
	status int
}

func (w *statusWriter) WriteHeader(status int) {
	w.status = status
	w.ResponseWriter.WriteHeader(status)
}

func (w *statusWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
