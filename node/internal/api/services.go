package api

import (
	"net/url"
	"slices"

	"github.com/quorate/quorate/recipes"
)

// instanceFilter returns the filter for ?passing=, ?serving= and ?zone=. As in Consul, passing=false selects all.
func instanceFilter(q url.Values) (func(any) any, error) {
	if slices.Contains(q["zone"], "") {
		return nil, requestError("?zone= is empty", "an unset variable may be the cause", "name a zone, or omit it")
	}
	if !q.Has("zone") && !q.Has("passing") && !q.Has("serving") {
		return identity, nil
	}
	return func(v any) any {
		s := v.(recipes.ServiceInfo)
		s.Instances = slices.DeleteFunc(append([]recipes.Instance{}, s.Instances...), func(in recipes.Instance) bool {
			wrongZone := q.Has("zone") && !slices.Contains(q["zone"], in.Zone)
			notPassing := q.Get("passing") == "true" && !in.Serves()
			wrongState := q.Has("serving") && (q.Get("serving") == "true") != in.Serves()
			return wrongZone || notPassing || wrongState
		})
		return s
	}, nil
}
