package setting

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net/url"
	"strings"

	"github.com/quorate/quorate/recipes"
)

// WatchAll yields all settings whose names begin with prefix, by one watch: first all of them,
// then those that have changed, by name. The prefix ends in a separator, as "ingress/". Invalid
// values are left out, and the error says why; it also says so while the cluster does not answer. A
// setting whose key vanished is not mentioned: only a version with Deleted ends one. It ends with
// ctx, or when the client is closed.
func WatchAll[T any](ctx context.Context, src recipes.Source, prefix string, def T) iter.Seq2[map[string]Version[T], error] {
	return func(yield func(map[string]Version[T], error) bool) {
		known := map[string]int64{} // revisions
		f := newCodec(def)
		keys := src.Recipes().Keys(currentRoot + url.PathEscape(prefix))
		for changed, fresh := range keys.Watch(ctx) {
			all, errs := map[string]Version[T]{}, []error{}
			if fresh.Err != nil {
				errs = append(errs, fmt.Errorf("the settings under %q may be out of date: %w", prefix, fresh.Err))
			}
			for _, c := range changed {
				name, ok := nameOf(c.Key)
				if !ok || c.Gone || known[name] == c.Revision {
					continue
				}
				known[name] = c.Revision
				s := Setting[T]{name: name, key: c.Key, codec: f, keys: keys}
				if v, err := s.decodeVersion(c.Value); err != nil {
					errs = append(errs, err)
				} else {
					all[name] = v
				}
			}
			if !yield(all, errors.Join(errs...)) {
				return
			}
		}
	}
}

// nameOf returns the name of the setting whose present version is in key.
func nameOf(key string) (string, bool) {
	esc, isNow := strings.CutSuffix(strings.TrimPrefix(key, currentRoot), "/now")
	name, err := url.PathUnescape(esc)
	return name, isNow && err == nil
}
