// Admin-page is a product whose own web page manages its cluster. The page shows problems with
// their advice, and which machines may be switched off. It also makes and restores backups.
//
//	go run ./examples/admin-page /tmp/acme    # and open http://localhost:8080
package main

import (
	"context"
	_ "embed"
	"errors"
	"flag"
	"html/template"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"

	"github.com/quorate/quorate/node"
)

//go:embed page.html
var text string

var page = template.Must(template.New("").Parse(text))

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	listen := flag.String("listen", "localhost:8080", "address of the page")
	flag.Parse()
	if flag.NArg() != 1 {
		log.Fatal("usage: admin-page [-listen ADDRESS] DIRECTORY")
	}
	if err := run(ctx, flag.Arg(0), *listen); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, dir, listen string) error {
	n, err := node.Start(ctx, node.Config{DataDir: dir})
	if err != nil {
		return err
	}
	defer n.Close()
	l, err := net.Listen("tcp", listen)
	if err != nil {
		return err
	}
	log.Print("open http://", l.Addr())
	server := &http.Server{Handler: admin(n)} // in practice behind the product's login
	defer context.AfterFunc(ctx, func() { server.Close() })()
	if err := server.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// admin returns the page and what its buttons do.
func admin(n *node.Node) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, r *http.Request) {
		if err := page.Execute(w, n.Status()); err != nil {
			log.Print(err)
		}
	})
	mux.HandleFunc("GET /backup", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Disposition", `attachment; filename="acme.backup"`)
		if err := n.Snapshot(r.Context(), w); err != nil {
			log.Print("backup: ", err)
			panic(http.ErrAbortHandler) // so that nobody takes a part for the whole
		}
	})
	mux.HandleFunc("POST /restore", button(func(r *http.Request) error {
		backup, _, err := r.FormFile("backup")
		if err != nil {
			return err
		}
		defer backup.Close()
		if _, err := (node.Remote{Socket: n.Socket()}).RestoreFrom(r.Context(), backup); err != nil {
			return err
		}
		return n.Ready(r.Context())
	}))
	mux.HandleFunc("POST /remove", button(func(r *http.Request) error { return n.Remove(r.Context(), r.FormValue("id")) }))
	return http.NewCrossOriginProtection().Handler(mux)
}

// button runs an action. It then shows the page again, or the action's error.
func button(do func(*http.Request) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if err := do(r); err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
			return
		}
		http.Redirect(w, r, "/", http.StatusSeeOther)
	}
}
