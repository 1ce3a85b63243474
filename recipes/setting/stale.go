package setting

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/internal/settingform"
	"github.com/quorate/quorate/recipes"
)

// quorumReadTimeout is how long Known waits for quorum before it falls back to the cache.
const quorumReadTimeout = time.Second

// Known is Get for callers that prefer a stale value to none. If there is no quorum within a second, it returns this
// machine's cached version, with Stale set.
func Known(ctx context.Context, src recipes.Source, name string) (Info, error) {
	info, stale, err := readOrCached(ctx, src, func(ctx context.Context) (Info, error) { return Get(ctx, src, name) }, Follow(ctx, src, name))
	info.Stale = stale
	return info, err
}

// KnownAll is to List what Known is to Get. It returns all settings.
func KnownAll(ctx context.Context, src recipes.Source) ([]Info, error) {
	all, stale, err := readOrCached(ctx, src, func(ctx context.Context) ([]Info, error) { return List(ctx, src, "") }, FollowAll(ctx, src))
	for i := range all {
		all[i].Stale = stale
	}
	return all, err
}

// readOrCached reads from the cluster, and falls back to the first cached value. That value always counts as stale,
// because the cache needs some seconds to detect a partition.
func readOrCached[V any](
	ctx context.Context,
	src recipes.Source,
	read func(context.Context) (V, error),
	cached iter.Seq2[V, error],
) (v V, stale bool, err error) {
	tctx, cancel := context.WithTimeout(ctx, quorumReadTimeout)
	defer cancel()
	if v, err = read(tctx); err == nil || tctx.Err() == nil {
		return v, false, err
	}
	for v, err = range cached {
		break
	}
	if err != nil && errors.Is(err, ctx.Err()) {
		err = fmt.Errorf("this machine has no cached settings, and no quorum: %w", errors.Join(recipes.ErrNoQuorum, src.Recipes().Majority().Err, err))
	}
	return v, err == nil, err
}

// Follow yields one setting, whatever its type: now, after each change, and when Stale changes. Without quorum it
// begins with this machine's cached version. It skips invalid versions. Its last element has an error that says why
// the sequence ended.
func Follow(ctx context.Context, src recipes.Source, name string) iter.Seq2[Info, error] {
	s := New[json.RawMessage](src, name, nil)
	if s.err != nil {
		return func(yield func(Info, error) bool) { yield(Info{}, s.err) }
	}
	return follow(ctx, s.keys, func(stale bool) (info Info, err error) {
		info = Info{Name: name, Stale: stale}
		if b, _ := s.keys.Get(s.key); b != nil {
			info.Version, err = s.decodeVersion(b)
		}
		info.Secret = s.isSecret()
		return info, err
	})
}

// FollowAll is Follow for the list of all settings. It caches them in memory.
func FollowAll(ctx context.Context, src recipes.Source) iter.Seq2[[]Info, error] {
	keys := src.Recipes().Keys(currentRoot)
	return follow(ctx, keys, func(stale bool) ([]Info, error) {
		all := []Info{}
		for key, b := range keys.All() {
			if info, ok := infoOf(key, b); ok {
				_, marked := keys.Get(settingform.SecretMarkKey(key))
				info.Stale, info.Secret = stale, marked != 0
				all = append(all, info)
			}
		}
		slices.SortFunc(all, func(a, b Info) int { return strings.Compare(a.Name, b.Name) })
		return all, nil
	})
}

func follow[V any](ctx context.Context, keys *recipes.Keys, read func(stale bool) (V, error)) iter.Seq2[V, error] {
	return func(yield func(V, error) bool) {
		var none, last V
		yielded, wasStale := false, false
		for changed, fresh := range keys.Watch(ctx) {
			stale := fresh.Err != nil
			switch {
			case errors.Is(fresh.Err, recipes.ErrClosed):
				yield(none, fresh.Err)
				return
			case fresh.Revision == 0: // the cache is not loaded yet, which does not mean "never set"
			case !yielded || len(changed) > 0 || stale != wasStale:
				v, err := read(stale)
				repeated := yielded && stale == wasStale && reflect.DeepEqual(v, last) // a reload may change only revisions
				yielded, wasStale, last = true, stale, v
				if err == nil && !repeated && !yield(v, nil) {
					return
				}
			}
		}
		yield(none, ctx.Err())
	}
}
