package api

import (
	"context"
	"iter"
	"net/http"
	"slices"
	"time"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/web"
	"github.com/quorate/quorate/node/internal/kinds"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

// isWithheld reports whether v is a setting whose value this API does not serve.
func (a API) isWithheld(v any) bool {
	s, ok := v.(setting.Info)
	return ok && s.Secret && a.HideSecrets
}

// A redactedSetting is encoded without the field value, since a program would take null for the value.
type redactedSetting struct {
	setting.Info
	Value *struct{} `json:"value,omitempty"` // always nil; it shadows that of Info
}

// redact returns a list without the values of the secret settings in it, and without rows' keys.
func (a API) redact(list any) any {
	if locks, ok := list.([]recipes.LockInfo); ok {
		locks = slices.Clone(locks)
		for i, l := range locks {
			locks[i] = a.Mask.LockInfo(l)
		}
		return locks
	}
	settings, ok := list.([]setting.Info)
	if !ok || !a.HideSecrets {
		return list
	}
	all := make([]any, len(settings))
	for i, s := range settings {
		all[i] = s
		if s.Secret {
			s.Value = nil
			all[i] = redactedSetting{Info: s}
		}
	}
	return all
}

func refuseSecret(w http.ResponseWriter) {
	web.WriteJSON(w, http.StatusForbidden, problem.Problem{Code: "setting-secret", What: "the setting is secret",
		Why: "this handler serves no secret values", Do: "use the control socket, or set HandlerOptions.Secrets"})
}

// startsWithheld reports whether the first state of a stream is withheld; false if that is not known soon.
func (res resource) startsWithheld(ctx context.Context, a API, c *recipes.Client, name string) bool {
	if !a.HideSecrets || res.Plural != kinds.Settings.Plural {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	for first := range res.Watch(ctx, c, name) {
		return a.isWithheld(first)
	}
	return false
}

// untilWithheld ends a stream when its setting becomes secret. The caller then reconnects, and is refused.
func (a API) untilWithheld(states iter.Seq2[any, error]) iter.Seq2[any, error] {
	return func(yield func(any, error) bool) {
		for state, err := range states {
			if a.isWithheld(state) || !yield(state, err) {
				return
			}
		}
	}
}
