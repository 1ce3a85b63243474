package setting

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"net/url"
	"strings"

	"github.com/quorate/quorate/recipes"
)

// WatchAll yields the settings whose names begin with prefix, keyed by name and using a single watch: first all of
// them, then those that have changed. The prefix ends in a separator, as in "ingress/". Invalid values are omitted and
// reported in the error, as is an unreachable cluster. A setting whose key vanished is not reported: only a version
// with Deleted removes one. The sequence ends when ctx is done or the client is closed.
func WatchAll[T any](ctx context.Context, src recipes.Source, prefix string, def T) iter.Seq2[map[string]Version[T], error] {
	return func(yield func(map[string]Version[T], error) bool) {
		known := map[string][]byte{} // stored versions
		yielded, wasStale := false, false
		f := newCodec(def)
		keys := src.Recipes().Keys(currentRoot + url.PathEscape(prefix))
		for changed, fresh := range keys.Watch(ctx) {
			all, errs := map[string]Version[T]{}, []error{}
			if fresh.Err != nil {
				errs = append(errs, fmt.Errorf("the settings under %q may be out of date: %w", prefix, fresh.Err))
			}
			for _, c := range changed {
				name, ok := nameOf(c.Key)
				if !ok || c.Gone || bytes.Equal(known[name], c.Value) {
					continue
				}
				known[name] = c.Value
				s := Setting[T]{name: name, key: c.Key, codec: f, keys: keys}
				if v, err := s.decodeVersion(c.Value); err != nil {
					errs = append(errs, err)
				} else {
					all[name] = v
					src.Recipes().NoteSetting(s.label(), s.reportOfDecoding(c.Value, nil))
				}
			}
			if yielded && !wasStale && len(all)+len(errs) == 0 { // such as a reload without changes
				continue
			}
			yielded, wasStale = true, fresh.Err != nil
			if !yield(all, errors.Join(errs...)) {
				return
			}
		}
	}
}

// nameOf returns the name of the setting whose current version is stored at key.
func nameOf(key string) (string, bool) {
	esc, isNow := strings.CutSuffix(strings.TrimPrefix(key, currentRoot), "/now")
	name, err := url.PathUnescape(esc)
	return name, isNow && err == nil
}
