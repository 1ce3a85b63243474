package api

import (
	"context"
	"encoding/json"
	"net/http"
	"strconv"

	"github.com/quorate/quorate/internal/web"
	"github.com/quorate/quorate/recipes"
)

// serveItems answers with the same JSON as `peer queue peek -o json`.
func (a API) serveItems(w http.ResponseWriter, r *http.Request) {
	most := 20
	if q := r.URL.Query(); q.Has("max") {
		var err error
		if most, err = strconv.Atoi(q.Get("max")); err != nil || most < 1 {
			refuse(w, requestError("?max="+q.Get("max")+" is not a number of items", "max must be a whole number of at least 1", "leave it out to get at most 20"))
			return
		}
	}
	var items []recipes.Item[json.RawMessage]
	err := a.ask(w, r, answerTimeout, func(ctx context.Context, c *recipes.Client) (err error) {
		items, err = recipes.NewQueue[json.RawMessage](c, r.PathValue("name")).Peek(ctx, most)
		return err
	})
	if err != nil {
		refuse(w, err)
		return
	}
	web.Answer(w, http.StatusOK, items)
}
