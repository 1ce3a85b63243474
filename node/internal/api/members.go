package api

import (
	"context"
	"iter"
	"net/http"
	"time"

	"github.com/quorate/quorate/internal/web"
	"github.com/quorate/quorate/recipes"
)

// memberPollInterval is how often a stream checks whether the members have changed. Their state is not
// stored in any key, so it cannot be watched.
const memberPollInterval = time.Second

// serveMembers works without a quorum, since that is when operators need to know which members are missing.
func (a API) serveMembers(w http.ResponseWriter, r *http.Request) {
	if !wantsStream(r) {
		web.WriteJSON(w, http.StatusOK, a.Members(r.Context(), true))
		return
	}
	serveStream(a, w, r, func(ctx context.Context, _ *recipes.Client) iter.Seq2[any, error] {
		return func(yield func(any, error) bool) {
			t := time.NewTicker(memberPollInterval)
			defer t.Stop()
			for yield(a.Members(ctx, false), nil) {
				select {
				case <-t.C:
				case <-ctx.Done():
					return
				case <-a.Done:
					return
				}
			}
		}
	}, identity)
}
