// Package page shows the state of a cluster as one HTML page, for people who have a browser but no
// shell.
//
// It only reads, unless Node.Operate gives jobs and instances buttons that call the node's routes. It needs nothing
// but the node: no external fonts, pictures or scripts. Its links are relative, so it works under any
// prefix. All text of users stays text: html/template escapes it, <bdi> keeps its direction to itself,
// and the Content-Security-Policy runs no script and applies no style but the page's own.
package page

import (
	"bytes"
	"context"
	"crypto/sha256"
	_ "embed"
	"encoding/base64"
	"html/template"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/web"
	"github.com/quorate/quorate/node/internal/kinds"
	"github.com/quorate/quorate/node/internal/mask"
	"github.com/quorate/quorate/recipes"
)

var (
	//go:embed page.html
	html string
	//go:embed page.css
	css string
	//go:embed page.js
	js string
	//go:embed buttons.js
	buttonsJS string

	tmpl = template.Must(template.New("page").Funcs(template.FuncMap{"plain": bidiEscaper.Replace}).Parse(html))

	refreshScript, buttonsScript, combinedScript = newScript(js), newScript(buttonsJS), newScript(js + buttonsJS)
)

// A script is the JavaScript of a page, with the Content-Security-Policy that allows only it.
type script struct{ text, policy string }

func newScript(text string) script {
	return script{text, "default-src 'none'; connect-src 'self'; script-src '" + hash(text) + "'; style-src '" + hash(css) +
		"'; base-uri 'none'; form-action 'self'; frame-ancestors 'self'"}
}

// bidiEscaper makes characters that change the writing direction visible. They could make one name look like another.
var bidiEscaper = strings.NewReplacer("\u202a", `\u202a`, "\u202b", `\u202b`, "\u202c", `\u202c`, "\u202d", `\u202d`, "\u202e", `\u202e`,
	"\u2066", `\u2066`, "\u2067", `\u2067`, "\u2068", `\u2068`, "\u2069", `\u2069`)

func hash(text string) string {
	sum := sha256.Sum256([]byte(text))
	return "sha256-" + base64.StdEncoding.EncodeToString(sum[:])
}

// A Node is the status of the node that serves the page.
type Node struct {
	Name, Cluster string
	Verdict       string // its health, in a few words
	Well          bool   // healthy: no action is needed
	Outdated      bool   // there is no quorum, so the lists may be stale
	Problems      []problem.Problem
	AlsoOn        map[problem.Problem]string // the other machines that have one of these
	Elsewhere     []Elsewhere
	Healed        *time.Time // see node.Status
	Members       Section
	Events        Section

	HealedElsewhere []Healing
	Command         string // stands for peer in advice; see node.Config

	Names map[string]string // of the machines, by node ID

	Machines []Machine // the picture below the headline
	Database Database
	Salvaged bool     // see node.Status
	Versions []string // of this node's software, such as "etcd 3.7.0"

	Maintenance *Maintenance // nil while the maintenance lock is free

	Operate bool // the routes that change jobs and drain instances are served beside the page, so it has buttons for them
}

// Maintenance describes the holder of the maintenance lock.
type Maintenance struct {
	Machine, Reason string
	Since           time.Time
}

// A Healing records when another machine replaced its corrupt or outdated data with a fresh replica.
type Healing struct {
	Machine string
	At      time.Time
}

// Elsewhere is a problem that only other machines have.
type Elsewhere struct {
	problem.Problem
	Where       string // their names
	AboutOthers bool   // they only report the failure of another machine
}

// view is what the template gets.
type view struct {
	Node
	CSS      template.CSS
	JS       template.JS
	At       time.Time
	Sections []Section
	Unused   []string // titles of those that have nothing to show
	Trouble  *problem.Problem

	Subpage string    // the URL of the page, unless it is the overview
	Reasons []Line    // why a subpage's headline is not "Healthy"
	Jobs    *jobsView // of a queue's page, which never refreshes itself: that could repeat a search of the whole queue

	HasLiveButtons bool // the page has buttons, and refreshes itself
	PageOnly       bool // see web.PageOnlyHeader

	hide mask.Mask
}

// Advice splits a text into prose and the commands of this product.
func (v view) Advice(text string) []problem.Piece { return problem.PiecesFor(v.Command, text) }

// ResumeAdvice says how to resume the queue of the page.
func (v view) ResumeAdvice() []problem.Piece {
	return v.Advice("To resume it: peer queue resume " + problem.QuoteArg(v.Jobs.Queue))
}

// Buttons gives the template the buttons of a cell.
func (view) Buttons(c Cell) []button { return c.buttons }

// Handler serves the page of a node, with a table for each kind in shown. status and etcd are called for each request.
// etcd returns the client of the member that serves the node, or nil while there is none.
//
// The query selects a subpage: ?list= has all rows of one section, ?queue= the jobs of a queue, and each of detailPages
// one object.
func Handler(status func(context.Context) Node, etcd func() *clientv3.Client, shown []kinds.Kind, hide mask.Mask) http.Handler {
	return &handler{status: status, etcd: etcd, shown: shown, hide: hide, searches: make(chan struct{}, 1)}
}

type handler struct {
	status   func(context.Context) Node
	etcd     func() *clientv3.Client
	shown    []kinds.Kind
	hide     mask.Mask
	searches chan struct{} // one at a time, so that they do not multiply their memory
	local    localClient
	tables   tableCounts
}

func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	// The server's read timeout would cancel the request, as if the caller had disconnected.
	http.NewResponseController(w).SetReadDeadline(time.Time{})
	ctx, query, c := r.Context(), r.URL.Query(), h.local.of(h.etcd())
	v := &view{At: time.Now(), PageOnly: r.Header.Get(web.PageOnlyHeader) != "", hide: h.hide}
	code := http.StatusOK
	detail := slices.IndexFunc(detailPages, func(p detailPage) bool { return query.Has(p.param) && h.shows(p.kind) })
	switch {
	case c != nil && query.Has("queue") && h.shows(kinds.Queues.Plural):
		h.readJobs(ctx, c, parseJobsQuery(query), v)
	case c != nil && detail >= 0:
		p := detailPages[detail]
		v.Node, v.Subpage = h.status(ctx), detailURL(p.param, query.Get(p.param))
		v.Sections = []Section{p.readSection(ctx, c, query.Get(p.param), v)}
		v.HasLiveButtons = v.Operate && p.param == "service"
	case query.Get("list") == "members":
		v.Node, v.Subpage = h.status(ctx), "?list=members"
		v.Sections = []Section{v.Members}
	case c != nil && query.Has("list"):
		v.Subpage = detailURL("list", query.Get("list"))
		v.Sections = h.readLists(ctx, c, v, func(id string) bool { return id == query.Get("list") })
		if len(v.Sections) == 0 {
			code, v.Sections = http.StatusNotFound, []Section{{ID: "unknown", Title: "No such list", Empty: "The overview links to the lists of this page."}}
		}
	default:
		lists := h.readLists(ctx, c, v, func(string) bool { return c != nil })
		v.addPreviews(slices.Concat([]Section{v.Members}, lists, []Section{v.Events}))
	}
	if v.Subpage != "" {
		v.explainHeadline()
	}
	v.write(w, code)
}

func (h *handler) shows(plural string) bool {
	return slices.ContainsFunc(h.shown, func(k kinds.Kind) bool { return k.Plural == plural })
}

// readLists returns the sections whose IDs are wanted, and meanwhile sets v.Node.
func (h *handler) readLists(ctx context.Context, c *recipes.Client, v *view, wanted func(id string) bool) []Section {
	var status sync.WaitGroup
	status.Go(func() { v.Node = h.status(ctx) })
	sections := readSections(ctx, c, slices.DeleteFunc(slices.Clone(h.shown), func(k kinds.Kind) bool { return !wanted(k.Plural) }), v.At, h.hide)
	if wanted("tables") {
		sections = append(sections, h.tables.readSection(ctx, c, v.At))
	}
	status.Wait()
	v.addFailingKeys(sections)
	return sections
}

// readJobs fills v with the page of a queue.
func (h *handler) readJobs(ctx context.Context, c *recipes.Client, query jobsQuery, v *view) {
	var status sync.WaitGroup
	status.Go(func() { v.Node = h.status(ctx) })
	v.Jobs, v.Subpage = &jobsView{jobsQuery: query}, query.URL()
	v.Jobs.read(ctx, c, h.searches)
	if h.shows(kinds.Schedules.Plural) {
		v.Sections = v.Jobs.readSchedule(ctx, c, v.At)
	}
	status.Wait()
	isSchedule := len(v.Sections) > 0
	v.Jobs.Unused = v.Jobs.Unused && !isSchedule
	if !isSchedule || len(v.Jobs.jobs) > 0 || v.Jobs.err != nil { // between its runs, a schedule has no job
		v.Sections = append(v.Sections, v.Jobs.section(v.Node, v.At))
	}
}

func (v *view) addPreviews(all []Section) {
	for _, s := range all {
		if len(s.Rows) == 0 && s.Trouble == "" {
			v.Unused = append(v.Unused, strings.ToLower(s.Title))
		} else {
			v.Sections = append(v.Sections, s.preview())
		}
	}
}

// Refuse responds with an error page. A status page that is already open shows the error above its
// last content, and recovers by itself.
func Refuse(w http.ResponseWriter, code int, p problem.Problem) {
	view{Node: Node{Verdict: "No response"}, At: time.Now(), Trouble: &p}.write(w, code)
}

func (v view) write(w http.ResponseWriter, code int) {
	script := refreshScript
	if v.HasLiveButtons {
		script = combinedScript
	} else if v.Jobs != nil && v.Operate {
		script = buttonsScript
	}
	v.CSS, v.JS = template.CSS(css), template.JS(script.text)
	var b bytes.Buffer
	if err := tmpl.Execute(&b, v); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	h := w.Header()
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Content-Security-Policy", script.policy)
	h.Set("Cache-Control", "no-store")
	h.Set("Referrer-Policy", "no-referrer") // the path of `peer page` is its key
	h.Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(code)
	w.Write(b.Bytes())
}
