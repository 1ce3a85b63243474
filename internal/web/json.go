// Package web has what Quorate's HTTP handlers share: cross-origin protection, and JSON responses.
package web

import (
	"net/http"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/values"
)

// WriteJSON writes v as JSON, as the commands of peer print it.
func WriteJSON(w http.ResponseWriter, code int, v any) { write(w, code, v, true) }

// WriteJSONLine writes v as JSON in one line.
func WriteJSONLine(w http.ResponseWriter, code int, v any) { write(w, code, v, false) }

func write(w http.ResponseWriter, code int, v any, indent bool) {
	text, err := values.MarshalLine(v)
	if err != nil {
		write(w, http.StatusInternalServerError, problem.Problem{Code: "unreadable", What: "the response cannot be written as JSON", Why: err.Error(),
			Do: "delete the requested value, or set it again"}, indent)
		return
	}
	if indent {
		text = values.Indent(text)
	}
	h := w.Header()
	h.Set("Content-Type", "application/json")
	h.Set("Cache-Control", "no-store")
	h.Set("X-Content-Type-Options", "nosniff") // names may be markup
	w.WriteHeader(code)
	w.Write(append(text, '\n'))
}
