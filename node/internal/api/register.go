package api

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"net/http"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

// instanceHold is a registered instance of a service, whose program still has its connection open.
type instanceHold struct {
	*recipes.Registration
	cancel func() // finishes the response
}

// serveInstance keeps an instance of a service registered while the caller's connection is open.
func (hs *Holds) serveInstance(w http.ResponseWriter, r *http.Request) {
	in := recipes.Instance{}
	err := parseQuery(r, "/v1/services/NAME", nil)
	if err == nil {
		err = readInstance(w, r, &in, `{"addr": "10.0.0.1:80"}`)
	}
	if err != nil {
		writeError(w, err)
		return
	}
	in.Service = r.PathValue("name")
	r.Body = http.NoBody // the body was read above
	hs.stream(w, r, firstLineDelay, func(c *recipes.Client, l *lineWriter, stopHeartbeat func()) error {
		reg, err := c.Register(r.Context(), in)
		if err != nil {
			return err
		}
		stopHeartbeat()
		open, closeStream := context.WithCancel(r.Context())
		defer closeStream()
		id := hs.register(r.Context(), &instanceHold{reg, closeStream})
		defer hs.unregister(id, nil)
		now := event{Event: "held", Hold: id}
		if l.send(now) == nil {
			stopHeartbeat = l.startHeartbeat(lineInterval, now)
			<-open.Done()
			l.enableTimeout()
			stopHeartbeat()
		}
		ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), releaseTimeout)
		defer cancel()
		reg.Close(ctx) // after a timeout the removal continues in the background
		return nil
	})
}

// serveDeregister removes the instance, and responds once other callers can see the removal.
func (in *instanceHold) serveDeregister(w http.ResponseWriter, r *http.Request) {
	in.cancel()
	ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
	defer cancel()
	if err := in.Close(ctx); err != nil {
		writeError(w, err)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

// readInstance reads the body into v, which has only the fields that a caller may set.
func readInstance(w http.ResponseWriter, r *http.Request, v any, example string) error {
	b, err := readValue(w, r)
	if err != nil {
		return err
	}
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	if err := d.Decode(v); err != nil {
		return requestError("the body does not describe an instance", err.Error(), "write it as in "+example)
	}
	return nil
}

// serveUpdate changes the fields that the caller sends. The other fields keep their values.
func (hs *Holds) serveUpdate(w http.ResponseWriter, r *http.Request) {
	var change struct {
		Addr       *string            `json:"addr"`
		Zone       *string            `json:"zone"`
		Weight     *int               `json:"weight"`
		Metadata   map[string]*string `json:"metadata"` // null deletes an entry
		NotServing *bool              `json:"not_serving"`
	}
	if err := readInstance(w, r, &change, `{"metadata": {"progress": "40 %"}}`); err != nil {
		writeError(w, err)
		return
	}
	entry := hs.find(r)
	in, ok := entry.(*instanceHold)
	if !ok {
		writeError(w, errWrongHoldKind(entry))
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
	defer cancel()
	err := in.Update(ctx, func(in *recipes.Instance) {
		setIfPresent(&in.Addr, change.Addr)
		setIfPresent(&in.Zone, change.Zone)
		setIfPresent(&in.Weight, change.Weight)
		setIfPresent(&in.NotServing, change.NotServing)
		in.Metadata = maps.Clone(in.Metadata)
		for k, v := range change.Metadata {
			if v == nil {
				delete(in.Metadata, k)
				continue
			}
			if in.Metadata == nil {
				in.Metadata = map[string]string{}
			}
			in.Metadata[k] = *v
		}
	})
	if err != nil {
		writeError(w, err)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

func setIfPresent[T any](field, to *T) {
	if to != nil {
		*field = *to
	}
}

// serveGuardedSetting sets a setting only if the caller still has the hold that the request names.
// One transaction checks the hold and writes.
func (hs *Holds) serveGuardedSetting(w http.ResponseWriter, r *http.Request) {
	if hs.NoSettings {
		writeErrorStatus(w, http.StatusForbidden, &problem.Error{Problem: problem.Problem{
			Code: "read-only",
			What: "settings cannot be changed here",
			Why:  "the program has mounted this handler without HandlerOptions.Write",
			Do:   "set that option, or use the control socket",
		}})
		return
	}
	v, err := readValue(w, r)
	if err != nil {
		writeError(w, err)
		return
	}
	var guard interface{ Guard() clientv3.Cmp }
	switch h := hs.find(r).(type) {
	case *hold:
		guard = h.held
	case *item:
		guard = h.guard
	default:
		writeError(w, errWrongHoldKind(h))
		return
	}
	hs.API.writeSetting(w, r, func(ctx context.Context, c *recipes.Client, name string, o setting.SetOptions) (int64, error) {
		o.Guard = guard
		version, err := setting.New[json.RawMessage](c, name, nil).Set(ctx, v, o)
		if errors.Is(err, recipes.ErrLost) {
			err = errNotHeld
		}
		return version, err
	})
}
