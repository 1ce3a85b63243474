package node

import (
	"errors"
	"net/http"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/web"
)

// answer responds with v, or with the reason for the refusal.
func answer(w http.ResponseWriter, v any, err error) {
	if err == nil {
		web.Answer(w, http.StatusOK, v)
		return
	}
	p := Problem{Code: "failed", What: err.Error()}
	var e *Error
	if errors.As(err, &e) {
		p = e.Problem
	}
	web.Answer(w, http.StatusConflict, p)
}

// refusals maps problem codes to the sentinels that a Remote's errors wrap. All other codes wrap
// ErrSnapshot.
var refusals = map[string]error{"snapshot-space": embed.ErrNoSpace, "data-newer": embed.ErrVersion}
