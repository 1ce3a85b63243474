package api

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strconv"

	"github.com/quorate/quorate/internal/values"
	"github.com/quorate/quorate/internal/web"
	"github.com/quorate/quorate/recipes"
)

// maxItemListBytes bounds the bytes of the values in one list of items. The default of 20 items always fits.
const maxItemListBytes = 32 << 20

// A rawItem also has the exact bytes of its value, since encoders and parsers change the white space of JSON.
type rawItem struct {
	recipes.Item[json.RawMessage]
	Raw string `json:"raw"`
}

func queueOf(c *recipes.Client, r *http.Request) *recipes.Queue[json.RawMessage] {
	return recipes.NewQueue[json.RawMessage](c, r.PathValue("name"))
}

func wantsDeadLetters(r *http.Request) (bool, error) {
	vs := r.URL.Query()["dead"]
	if len(vs) == 0 {
		return false, nil
	}
	dead, err := strconv.ParseBool(vs[0])
	if err != nil || len(vs) > 1 {
		return false, requestError("?dead="+vs[0]+" is not valid", "it is given once, as true or false", "write ?dead=true for the dead letters, or omit it")
	}
	return dead, nil
}

// parseMaxItems returns the parameter max, or else fallback.
func parseMaxItems(r *http.Request, fallback int) (int, error) {
	q := r.URL.Query()
	if !q.Has("max") {
		return fallback, nil
	}
	limit, err := strconv.Atoi(q.Get("max"))
	if err != nil || limit < 1 {
		return 0, requestError("?max="+q.Get("max")+" is not a number of items", "max must be a whole number of at least 1",
			"omit it to get at most "+strconv.Itoa(fallback))
	}
	return limit, nil
}

// serveItems responds with the JSON of `peer queue peek -o json` or `peer queue dead ls -o json`.
func (a API) serveItems(w http.ResponseWriter, r *http.Request) {
	dead, err := wantsDeadLetters(r)
	if err != nil {
		writeError(w, err)
		return
	}
	limit, err := parseMaxItems(r, 20)
	if err != nil {
		writeError(w, err)
		return
	}
	var items []recipes.Item[json.RawMessage]
	err = a.withClient(w, r, requestTimeout, func(ctx context.Context, c *recipes.Client) (err error) {
		list := queueOf(c, r).Peek
		if dead {
			list = queueOf(c, r).DeadLetters
		}
		items, err = list(values.WithBudget(ctx, maxItemListBytes), limit)
		if errors.Is(err, recipes.ErrValue) { // an item that is not JSON must not hide the others
			return nil
		}
		return err
	})
	if err != nil {
		writeError(w, err)
		return
	}
	shown := make([]rawItem, len(items))
	for i, it := range items {
		shown[i] = rawItem{it, string(it.Value)}
	}
	web.WriteJSON(w, http.StatusOK, shown)
}
