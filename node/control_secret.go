package node

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/internal/wait"
)

// secretLine is one line of the response to POST /v1/secret. Exactly one field is set.
type secretLine struct {
	Step    *SecretStep    `json:"step,omitempty"`
	Changed *SecretChanged `json:"changed,omitempty"`
	Problem *Problem       `json:"problem,omitempty"`
}

// routeSecret adds to the control socket:
//
//	POST /v1/secret  {"without": ["box4"], "by_code": false}: Node.ChangeSecret. It responds with lines of JSON:
//	                 {"step": …} before each step, and then {"changed": …} or {"problem": …}. A refusal before
//	                 the first step is 409 with a Problem. The change stops when the caller's connection ends.
func (c control) routeSecret(mux *http.ServeMux) {
	mux.HandleFunc("POST /v1/secret", func(w http.ResponseWriter, r *http.Request) {
		var opts ChangeSecretOptions
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBody))
		if err == nil && len(bytes.TrimSpace(body)) > 0 {
			d := json.NewDecoder(bytes.NewReader(body))
			d.DisallowUnknownFields() // after a typo in "without", an excluded machine would get the new secret
			err = d.Decode(&opts)
		}
		if err != nil {
			http.Error(w, "read request: "+err.Error(), http.StatusBadRequest)
			return
		}
		rc := http.NewResponseController(w)
		began := false
		rc.SetReadDeadline(time.Time{}) // the server's read timeout would end the call
		send := func(l secretLine) {
			w.Header().Set("Content-Type", "application/x-ndjson")
			began = true
			json.NewEncoder(w).Encode(l)
			rc.Flush()
		}
		opts.Progress = func(s SecretStep) { send(secretLine{Step: &s}) }
		done, err := c.ChangeSecret(r.Context(), opts)
		if err == nil {
			send(secretLine{Changed: &done})
			return
		}
		e := &Error{Problem: Problem{
			Code: "secret-interrupted",
			What: "the secret rotation did not finish",
			Why:  err.Error(),
			Do:   "see peer status, and change the secret again",
		}}
		if !errors.As(err, &e) && errors.Is(err, ErrNoQuorum) {
			e.Code = "no-quorum"
		}
		if began {
			send(secretLine{Problem: &e.Problem})
		} else {
			respond(w, nil, e)
		}
	})
}

// ChangeSecret is [Node.ChangeSecret] of the remote node.
func (r Remote) ChangeSecret(ctx context.Context, opts ...ChangeSecretOptions) (SecretChanged, error) {
	observe.WarnExtraOptions(opts, r.warn)
	o := first(opts)
	refusal := func(p Problem) (SecretChanged, error) {
		if p.Code == "no-quorum" {
			return SecretChanged{}, &Error{Problem: p, Err: errors.Join(ErrSecretChange, ErrNoQuorum)}
		}
		return SecretChanged{}, &Error{Problem: p, Err: ErrSecretChange}
	}
	body, err := json.Marshal(o)
	if err != nil {
		return SecretChanged{}, fmt.Errorf("change the secret: %w", err)
	}
	resp, err := r.call(ctx, http.MethodPost, "/v1/secret", "", bytes.NewReader(body))
	if respErr := asProblemResponse(err); respErr != nil {
		return refusal(respErr.problem)
	}
	if err != nil {
		return SecretChanged{}, err
	}
	defer resp.Body.Close()
	for lines := json.NewDecoder(resp.Body); ; {
		var l secretLine
		switch err := lines.Decode(&l); {
		case err != nil:
			p := Problem{Code: "secret-interrupted", What: "the secret rotation did not finish", Why: "the node closed the connection",
				Do: "change the secret again; all machines keep working together, and the old secret may still be accepted"}
			if ctx.Err() != nil {
				err = wait.Cause(ctx)
				p.Why = err.Error()
			}
			return SecretChanged{}, &Error{Problem: p, Err: errors.Join(ErrSecretChange, err)}
		case l.Problem != nil:
			return refusal(*l.Problem)
		case l.Changed != nil:
			return *l.Changed, nil
		case l.Step != nil && o.Progress != nil:
			o.Progress(*l.Step)
		}
	}
}
