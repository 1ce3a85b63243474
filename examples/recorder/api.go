package main

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"time"

	"github.com/quorate/quorate/recipes"
)

const (
	cameraTable = "cameras"
	pageSize    = 20
	timeout     = 2 * time.Second
)

// A Camera is a row. Users set its site and its URL.
type Camera struct {
	Site    string    `json:"site"`
	URL     string    `json:"url"`
	Added   time.Time `json:"added"`
	Machine string    `json:"machine"` // that records it
}

// byFilter has a group for each combination of the optional filters: site and machine.
var byFilter = recipes.NewIndex(func(c Camera, add func([2]string, time.Time)) {
	for _, site := range []string{"", c.Site} {
		add([2]string{site, ""}, c.Added)
		add([2]string{site, c.Machine}, c.Added)
	}
})

// A cameraList is a page of cameras, newest first.
type cameraList struct {
	recipes.Page[Camera]
	Total int  `json:"total"`
	Stale bool `json:"stale"` // this machine has no quorum, and shows what it last knew
}

type api struct {
	src     recipes.Source
	cameras *recipes.Table[Camera]
}

func newAPI(src recipes.Source) http.Handler {
	a, mux := api{src, recipes.NewTable[Camera](src, cameraTable)}, http.NewServeMux()
	mux.HandleFunc("GET /cameras", a.list)
	mux.HandleFunc("PUT /cameras/{id}", a.put)
	mux.HandleFunc("DELETE /cameras/{id}", a.delete)
	return mux
}

func (a api) list(w http.ResponseWriter, r *http.Request) {
	view, stale := viewWithin(r.Context(), a.cameras.View), false // it has a camera that was just added on another machine
	if view.Fresh().Err != nil {
		view, stale = viewWithin(r.Context(), a.cameras.CachedView), true
	}
	query := r.URL.Query()
	found := view.Find(byFilter, [2]string{query.Get("site"), query.Get("machine")})
	page, err := found.List(recipes.PageOptions{Reverse: true, Max: pageSize, Cursor: query.Get("cursor")})
	if err != nil {
		writeError(w, err)
		return
	}
	total, _ := found.Count() // List has the same errors
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(cameraList{page, total, stale})
}

func viewWithin(ctx context.Context, get func(context.Context) recipes.View[Camera]) recipes.View[Camera] {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return get(ctx)
}

func (a api) put(w http.ResponseWriter, r *http.Request) {
	var edit struct{ Site, URL string }
	body := json.NewDecoder(http.MaxBytesReader(w, r.Body, 4096))
	body.DisallowUnknownFields()
	if err := body.Decode(&edit); err != nil || edit.Site == "" || edit.URL == "" {
		http.Error(w, `send a JSON object with the strings "site" and "url"`, http.StatusBadRequest)
		return
	}
	a.transact(w, r, func(tx *recipes.Tx) error {
		c, found, err := a.cameras.Get(tx, r.PathValue("id")) // not from a view, whose value may be outdated at the commit
		if !found {
			c.Added = time.Now().UTC()
		}
		c.Site, c.URL = edit.Site, edit.URL
		a.cameras.Put(tx, r.PathValue("id"), c)
		return err
	})
}

func (a api) delete(w http.ResponseWriter, r *http.Request) {
	a.transact(w, r, func(tx *recipes.Tx) error {
		a.cameras.Delete(tx, r.PathValue("id")) // to delete its recordings too, enqueue a job here
		return nil
	})
}

func (a api) transact(w http.ResponseWriter, r *http.Request, fn func(*recipes.Tx) error) {
	ctx, cancel := context.WithTimeout(r.Context(), timeout)
	defer cancel()
	if err := recipes.Transact(ctx, a.src, fn); err != nil {
		writeError(w, err)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

func writeError(w http.ResponseWriter, err error) {
	status := http.StatusServiceUnavailable
	if errors.Is(err, recipes.ErrOption) || errors.Is(err, recipes.ErrName) {
		status = http.StatusBadRequest
	}
	http.Error(w, err.Error(), status)
}
