// Admin-page is a product for customers without a shell. On its web page they pair two or three machines, recover from
// the loss of one, make and restore backups, rotate the secret, and save a support report.
//
//	go run ./examples/admin-page /tmp/acme    # and open http://localhost:8080
//
// buttons.go and secret.go call the node, page.html has the pages, and messages.go the advice.
package main

import (
	"context"
	_ "embed"
	"errors"
	"flag"
	"html/template"
	"log"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/quorate/quorate/node"
)

//go:embed page.html
var text string

var pages = template.Must(template.New("").Parse(text))

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	listen := flag.String("listen", "localhost:8080", "address of the page")
	name := flag.String("name", "", "what the page calls this machine (default: its host name)")
	flag.Parse()
	if flag.NArg() != 1 {
		log.Fatal("usage: admin-page [-listen ADDRESS] [-name NAME] DIRECTORY")
	}
	if err := run(ctx, node.Config{DataDir: flag.Arg(0), Name: *name, Logger: slog.Default()}, *listen); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, cfg node.Config, listen string) error {
	n, err := node.Start(ctx, cfg)
	if err != nil {
		return err
	}
	defer n.Close()
	l, err := net.Listen("tcp", listen)
	if err != nil {
		return err
	}
	log.Print("open http://", l.Addr())
	server := &http.Server{Handler: routes(n), ReadHeaderTimeout: 10 * time.Second} // in practice behind the product's login
	defer context.AfterFunc(ctx, func() { server.Close() })()
	go func() { <-n.Done(); server.Close() }() // a supervisor restarts the product
	if err := server.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return n.Err()
}

func routes(n *node.Node) http.Handler {
	a, mux := &admin{n: n}, http.NewServeMux()
	mux.Handle("GET /{$}", a.page("home", a.readNote))
	mux.Handle("POST /note", a.page("home", a.writeNote))
	mux.Handle("GET /invite", a.page("invite", nil))
	mux.Handle("POST /invite", a.page("invite", a.invite))
	mux.Handle("POST /allow", a.page("invite", a.allow))
	mux.Handle("GET /accept", a.page("accept", nil))
	mux.Handle("POST /accept", a.page("accept", a.accept))
	mux.Handle("GET /unpair", a.page("unpair", nil))
	mux.Handle("POST /unpair", a.page("unpair", a.unpair))
	mux.Handle("GET /remove", a.page("remove", nil))
	mux.Handle("POST /remove", a.page("remove", a.remove))
	mux.Handle("GET /take-over", a.page("take-over", a.previewTakeOver))
	mux.Handle("POST /take-over", a.page("take-over", a.takeOver))
	mux.Handle("GET /give-up", a.page("give-up", nil))
	mux.Handle("POST /give-up", a.page("give-up", a.giveUpData))
	mux.Handle("GET /restore", a.page("restore", nil))
	mux.Handle("POST /restore", a.page("restore", a.restore))
	mux.Handle("POST /undo", a.page("restore", a.undoRestore))
	mux.Handle("GET /secret", a.page("secret", nil))
	mux.Handle("POST /secret", a.page("secret", a.changeSecret))
	mux.Handle("GET /secret/next", a.page("secret", a.awaitSecret))
	mux.HandleFunc("GET /backup", a.backup)
	mux.HandleFunc("GET /report", a.report)
	return http.NewCrossOriginProtection().Handler(mux)
}

// A view is what a page shows.
type view struct {
	node.Status
	node.Pairing
	Question *joinRequest        // a machine that awaits admission
	Changing bool                // the secret is being changed
	Note     *string             // the product's data; nil if it was not read
	TakeOver node.TakeOverReport // what a take-over would do
	Step     node.SecretStep     // the code that a secret rotation waits for
	Undo     bool                // a restore has just been done

	Err  error    // why the action failed
	Done []string // the action's result, shown instead of the page
	next string   // redirect target
}

// page calls do, which may be nil, and shows the named page.
func (a *admin) page(name string, do func(context.Context, *http.Request, *view) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), 4*time.Minute) // a closed tab interrupts nothing
		defer cancel()
		v, shown := &view{}, name
		if do != nil {
			v.Err = do(ctx, r, v)
		}
		v.Status = a.n.Status()
		v.Pairing = a.n.Pairing()
		v.Question = a.joinRequest.Load()
		if c := a.change.Load(); c != nil {
			v.Changing = !c.done.Load()
		}
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		w.Header().Set("Cache-Control", "no-store") // a page may have a code
		w.Header().Set("X-Frame-Options", "DENY")
		switch {
		case v.Err != nil:
			log.Print(r.URL.Path, ": ", v.Err)
			w.WriteHeader(http.StatusConflict)
		case v.next != "":
			http.Redirect(w, r, v.next, http.StatusSeeOther)
			return
		case v.Done != nil:
			shown = "done"
		}
		if err := pages.ExecuteTemplate(w, shown, v); err != nil {
			log.Print(err)
		}
	}
}
