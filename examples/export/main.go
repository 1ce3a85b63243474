// Export runs long jobs for a web application. A request to one machine starts an export, any machine works on it, and
// any machine can list it, report its progress, wait for its result or cancel it.
//
//	go run ./examples/export -listen localhost:8080
//	ref=$(curl -s -d rows=600 localhost:8080/exports)
//	curl localhost:8080/exports                # all exports; ?state=running selects some
//	curl localhost:8080/exports/$ref           # its state, with a progress bar
//	curl localhost:8080/exports/$ref/result    # waits
//	curl -X DELETE localhost:8080/exports/$ref # cancels
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"net"
	"net/http"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// An Export is a job.
type Export struct {
	Rows int `json:"rows"`
}

// Progress is how many rows a running Export has written.
type Progress struct {
	Done  int `json:"done"`
	Total int `json:"total"`
}

// Bar draws p as text.
func (p Progress) Bar() string {
	const width = 20
	filled := width * p.Done / p.Total
	return fmt.Sprintf("[%s%s] %d of %d rows", strings.Repeat("#", filled), strings.Repeat("-", width-filled), p.Done, p.Total)
}

// A File is the result of an Export.
type File struct {
	Name string `json:"name"`
}

func export(ctx context.Context, d *recipes.Delivery[Export]) error {
	log.Printf("exporting %d rows", d.Value.Rows)
	for row := range d.Value.Rows {
		if err := d.SetProgress(Progress{Done: row, Total: d.Value.Rows}); err != nil { // cheap: it is stored once a second
			return err
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			if errors.Is(context.Cause(ctx), recipes.ErrCancelled) {
				log.Print("the user cancelled the export")
			}
			return context.Cause(ctx)
		}
	}
	return d.SetResult(File{Name: fmt.Sprintf("%d-rows.csv", d.Value.Rows)})
}

func routes(exports *recipes.Queue[Export]) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /exports", func(w http.ResponseWriter, r *http.Request) {
		rows, err := strconv.Atoi(r.FormValue("rows"))
		if err != nil {
			http.Error(w, "rows must be a number", http.StatusBadRequest)
			return
		}
		receipt, err := exports.Enqueue(r.Context(), Export{rows}, recipes.ItemOptions{Retain: time.Hour})
		respond(w, receipt.Ref, err)
	})
	mux.HandleFunc("GET /exports", func(w http.ResponseWriter, r *http.Request) {
		page, err := exports.Jobs(r.Context(), recipes.JobsOptions{State: recipes.JobState(r.FormValue("state")), Cursor: r.FormValue("cursor")})
		var lines []string
		for _, job := range page.Jobs {
			lines = append(lines, fmt.Sprint(job.Ref, " ", job.State))
		}
		if page.Next != "" {
			lines = append(lines, "for more, add cursor="+page.Next)
		}
		respond(w, strings.Join(lines, "\n"), err)
	})
	mux.HandleFunc("GET /exports/{ref}", func(w http.ResponseWriter, r *http.Request) {
		job, err := exports.Lookup(r.Context(), r.PathValue("ref"))
		text := string(job.State)
		if job.State == recipes.JobRunning {
			text = fmt.Sprintf("running on %s, attempt %d", job.Owner, job.Attempt)
		}
		if p := (Progress{}); json.Unmarshal(job.Progress, &p) == nil { // there is none in an attempt's first second
			text += "\n" + p.Bar()
		}
		respond(w, text, err)
	})
	mux.HandleFunc("GET /exports/{ref}/result", func(w http.ResponseWriter, r *http.Request) {
		var file File
		job, err := exports.Wait(r.Context(), r.PathValue("ref"))
		if err == nil {
			err = job.DecodeResult(&file)
		}
		respond(w, file.Name, err)
	})
	mux.HandleFunc("DELETE /exports/{ref}", func(w http.ResponseWriter, r *http.Request) {
		respond(w, "cancelled", exports.Cancel(r.Context(), r.PathValue("ref")))
	})
	return mux
}

func respond(w http.ResponseWriter, text string, err error) {
	switch {
	case err == nil:
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		fmt.Fprintln(w, text)
	case errors.Is(err, recipes.ErrCancelled), errors.Is(err, recipes.ErrDead), errors.Is(err, recipes.ErrFinished):
		http.Error(w, err.Error(), http.StatusConflict)
	case errors.Is(err, recipes.ErrOption):
		http.Error(w, err.Error(), http.StatusBadRequest)
	case errors.Is(err, recipes.ErrNoItem):
		http.Error(w, err.Error(), http.StatusNotFound)
	default:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
}

func main() {
	socket := flag.String("socket", "", "control socket of the node (default $PEER_SOCKET, or /run/peer/peer.sock)")
	listen := flag.String("listen", "localhost:0", "address of the web server")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, *socket, *listen); ctx.Err() == nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, socket, listen string) error {
	client, err := node.Dial(ctx, socket)
	if err != nil {
		return err
	}
	defer client.Close(context.WithoutCancel(ctx))
	listener, err := net.Listen("tcp", listen)
	if err != nil {
		return err
	}
	exports := recipes.NewQueue[Export](client, "exports")
	server := &http.Server{Handler: routes(exports), ReadHeaderTimeout: 10 * time.Second}
	defer server.Close()
	go server.Serve(listener)
	log.Printf("listening on http://%s", listener.Addr())
	return exports.Consume(ctx, 4, export)
}
