package node_test

import (
	"fmt"
	"net/http"
	"path"
	"strings"
	"time"
)

func hello(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "hello") }

// A program that links a node gives its server a mux of its own: on the default one are
// pages that tell strangers about the process.
func Example_ownMux() {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /hello", hello)
	server := &http.Server{Addr: ":80", Handler: mux, ReadHeaderTimeout: 10 * time.Second}
	server.ListenAndServe()
}

// Where other packages serve pages on the default mux, those of the process are shut.
func Example_shutDebugPages() {
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(path.Clean(r.URL.Path), "/debug") {
			http.NotFound(w, r)
			return
		}
		http.DefaultServeMux.ServeHTTP(w, r)
	})
	server := &http.Server{Addr: ":80", Handler: handler, ReadHeaderTimeout: 10 * time.Second}
	server.ListenAndServe()
}
