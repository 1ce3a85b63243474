package setting

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/etcderr"
	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/settingform"
	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/internal/values"
	"github.com/quorate/quorate/recipes"
)

// SetOptions are for all methods that write; the zero value is usable.
type SetOptions struct {
	// IfVersion is the expected current version; -1 if there must be none. If the
	// setting has another one, nothing is written, and the error wraps ErrChanged.
	IfVersion int64

	// As is the number of this version in another store, which is the source of truth. If the
	// setting already has that number or a higher one, nothing is written and there is no error. So
	// seeding may be repeated. With IfVersion the value is written anyway.
	As int64

	// Guard is a Held, a Leadership or a Delivery. If the guard is lost, nothing is written, and
	// the error wraps recipes.ErrLost.
	Guard interface{ Guard() clientv3.Cmp }

	// Secret marks the setting as secret, in the same transaction; see [Setting.MarkSecret]. If false, a
	// mark stays as it is.
	Secret bool
}

// Set gives the setting a value, and returns its version once Load returns it, or a later one.
// If ctx is done first, it returns the version with ctx's error; version 0 means that nothing is
// known to have been written. The error wraps recipes.ErrUnknownOutcome if the value may still be
// written.
func (s *Setting[T]) Set(ctx context.Context, v T, opts ...SetOptions) (int64, error) {
	body, err := s.codec.encode(v)
	if err != nil {
		return 0, s.invalidValueError(err, opts)
	}
	return s.write(ctx, opts, func(*mvccpb.KeyValue, header, []byte) ([]byte, bool, error) { return body, false, nil })
}

// Update modifies the value with f, which is called again after a concurrent change. An error from f aborts the
// update. The results are those of Set. Fields that T does not have are preserved.
func (s *Setting[T]) Update(ctx context.Context, f func(*T) error, opts ...SetOptions) (int64, error) {
	return s.write(ctx, opts, func(cur *mvccpb.KeyValue, h header, old []byte) ([]byte, bool, error) {
		if n := s.current.Load().Number; cur == nil && n > 0 {
			return nil, false, fmt.Errorf("setting %q was at version %d, and the cluster has none now: %w", s.name, n, ErrChanged)
		}
		if cur == nil || h.Deleted {
			old = nil
		}
		// Decode a private value, which f may modify.
		was, err := values.Marshal(s.codec.def)
		if old != nil {
			was = fillMissing(old, s.codec.fields)
		}
		var v T
		if err == nil {
			err = json.Unmarshal(was, &v)
		}
		if err != nil {
			return nil, false, s.invalidValueError(err, opts)
		}
		own, _ := values.Marshal(v) // it came from JSON
		if err := f(&v); err != nil {
			return nil, false, err
		}
		next, err := s.codec.encode(v)
		if err != nil {
			return nil, false, s.invalidValueError(err, opts)
		}
		return s.codec.preserveUnknown(old, own, next), false, nil
	})
}

// maxRetainedWhenFull is the size in bytes up to which a deleted version is retained while the store is full.
const maxRetainedWhenFull = 4 << 10

// Delete makes the default apply again. That is a version too, and can be rolled back. It also works
// while the store is full, but then a value of more than 4 KiB is not retained. To free space, use Purge.
func (s *Setting[T]) Delete(ctx context.Context, opts ...SetOptions) (int64, error) {
	return s.write(ctx, opts, func(*mvccpb.KeyValue, header, []byte) ([]byte, bool, error) { return nil, true, nil })
}

// Rollback writes a new version with the value of an earlier one, which must be valid. The error wraps ErrChanged if
// that version is no longer retained.
func (s *Setting[T]) Rollback(ctx context.Context, version int64, opts ...SetOptions) (int64, error) {
	var body []byte
	deleted, found := false, false
	kvs, err := s.fetchHistory(ctx)
	if err != nil {
		return 0, err
	}
	for _, kv := range kvs {
		if h, b, err := settingform.Decode(kv.Value); err == nil && h.Version == version {
			if _, err := s.decodeVersion(kv.Value); err != nil {
				return 0, err
			}
			body = b
			deleted = h.Deleted
			found = true
		}
	}
	if !found {
		return 0, fmt.Errorf("setting %q: version %d is not retained; History returns the retained versions: %w", s.name, version, ErrChanged)
	}
	return s.write(ctx, opts, func(*mvccpb.KeyValue, header, []byte) ([]byte, bool, error) { return body, deleted, nil })
}

func (s *Setting[T]) invalidValueError(cause error, opts []SetOptions) error {
	if len(opts) > 0 && opts[0].Secret {
		cause = redact(cause)
	} else {
		cause = s.redactIfSecret(cause)
	}
	return refusedError(fmt.Sprintf("the value for setting %q is invalid", s.name), cause, "use another value")
}

// An updateFunc computes the next version from the current one.
type updateFunc func(now *mvccpb.KeyValue, h header, body []byte) (next []byte, deleted bool, err error)

// write adds exactly one version, even if answers are lost. Each try demands the revision that it
// was based on. After a lost answer, write reads the version that the try would have made. That
// version's writer shows whether the try got through.
func (s *Setting[T]) write(ctx context.Context, opts []SetOptions, next updateFunc) (int64, error) {
	observe.WarnExtraOptions(opts, s.c.Warn)
	if s.err != nil {
		return 0, s.err
	}
	var o SetOptions
	if len(opts) > 0 {
		o = opts[0]
	}
	id, doubt, doubtMod := rand.Text(), int64(0), int64(0) // the version that a lost write may have become, and what it demanded
	var last, refusal error                                // of the last request, and of the last write if it was refused for overload or damage
	began := time.Now()
	fail := func(err error) (int64, error) {
		if doubt != 0 {
			err = fmt.Errorf("%w: %w", recipes.ErrUnknownOutcome, err)
		}
		if full, p := etcderr.Full(err); full != "" {
			p.What = fmt.Sprintf("there is no space to write setting %q", s.name)
			return 0, &problem.Error{Problem: p, Err: errors.Join(space.Cause(err), err)}
		}
		return 0, fmt.Errorf("write setting %q: %w", s.name, err)
	}
	if err := ctx.Err(); err != nil {
		return fail(err) // nobody was asked, so that says nothing of the cluster
	}
	for try := 1; ; try++ {
		if try > 1 && !backoff(ctx, try) {
			if refusal != nil && (etcderr.Corrupt(refusal) || s.c.Majority().Err == nil) {
				last = refusal
			}
			if last != nil {
				return fail(explainTimeout(ctx, s.c, began, last))
			}
			return fail(ctx.Err())
		}
		var cur, was *mvccpb.KeyValue
		cur, was, last = s.fetchVersions(ctx, doubt)
		if last != nil {
			last = wrapIfClosed(s.c, last)
			if isFinal(last) {
				return fail(last)
			}
			continue
		}
		h := header{}
		body := []byte(nil)
		mod := int64(0)
		if cur != nil {
			var err error
			if h, body, err = settingform.Decode(cur.Value); err != nil {
				return fail(fmt.Errorf("the current version cannot be read, and was not changed: %w", err))
			}
			mod = cur.ModRevision
		}
		switch {
		case doubt == 0 || mod == doubtMod: // nobody has written yet: what is sent again succeeds once
		case h.Version < doubt:
			return fail(fmt.Errorf("the store was emptied meanwhile: %w", ErrChanged))
		default:
			then := h
			if h.Version > doubt {
				if was == nil {
					return fail(errors.New("so many versions were written since that this one cannot be found any more"))
				}
				then, _, _ = settingform.Decode(was.Value)
			}
			if then.Write == id {
				return doubt, s.awaitRevision(ctx, mod)
			}
			doubt = 0 // it demands what is not there any more
		}
		if stop, err := o.shouldSkip(s.name, h); stop {
			if err == nil && o.Secret && !s.isSecret() { // an earlier build may have seeded it
				err = s.MarkSecret(ctx, true)
			}
			return h.Version, err
		}
		value, deleted, err := next(cur, h, body)
		if err != nil {
			if doubt != 0 {
				return fail(err)
			}
			return 0, err
		}
		n := h.Version + 1
		line := header{As: max(o.As, 0), At: time.Now().UTC().Truncate(time.Second), By: s.c.Owner(), Deleted: deleted, Format: settingform.Format, Version: n, Write: id}
		if o.As == 0 {
			line.As = h.As
		}
		rev, guarded, err := s.put(ctx, o, cur, mod, h.Version, line.Encode(value))
		if deleted && space.Cause(err) != nil {
			// A deletion may use the reserve of a full store. A large value has no room there, and is not kept.
			if len(cur.GetValue()) > maxRetainedWhenFull {
				cur = nil
			}
			rev, guarded, err = s.put(space.Reserve(ctx), o, cur, mod, h.Version, line.Encode(value))
		}
		if !etcderr.Corrupt(refusal) || err == nil { // a try without an answer does not show that the damage has ended
			refusal = nil
		}
		switch {
		case etcderr.Refused(err), errors.Is(err, recipes.ErrClosed):
			return fail(err)
		case etcderr.Busy(err), etcderr.Corrupt(err):
			refusal, last = err, err
		case etcderr.NoEffect(err):
			last = err
		case err != nil:
			doubt = n
			doubtMod = mod
			last = err
		case guarded:
			doubt = 0
			return fail(recipes.ErrLost)
		case rev != 0:
			return n, s.awaitRevision(ctx, rev)
		}
	}
}

// shouldSkip reports whether the write must be skipped, given the version in h.
func (o SetOptions) shouldSkip(name string, h header) (stop bool, err error) {
	if o.IfVersion != 0 && max(o.IfVersion, 0) != h.Version {
		return true, fmt.Errorf("setting %q is at version %d, not %d: %w", name, h.Version, max(o.IfVersion, 0), ErrChanged)
	}
	return o.IfVersion == 0 && o.As != 0 && o.As <= h.As, nil
}

// put commits a compare-and-swap on the revision mod. It returns the revision of the write, or 0 if it was not applied.
// guardLost means that only the guard's comparison failed.
func (s *Setting[T]) put(ctx context.Context, o SetOptions, cur *mvccpb.KeyValue, mod, version int64, value string) (rev int64, guardLost bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	conds := []clientv3.Cmp{clientv3.Compare(clientv3.ModRevision(s.key), "=", mod)}
	if o.Guard != nil {
		conds = append(conds, o.Guard.Guard())
	}
	ops := settingform.Replace(s.key, cur.GetValue(), version, value)
	if o.Secret {
		ops = append(ops, s.markSecretOp())
	}
	r, err := s.c.Etcd().Txn(ctx).If(conds...).Then(ops...).Else(clientv3.OpGet(s.key, clientv3.WithKeysOnly())).Commit()
	switch {
	case err != nil:
		return 0, false, err
	case r.Succeeded:
		return r.Header.Revision, false, nil
	}
	currentRev := int64(0)
	if kvs := r.Responses[0].GetResponseRange().Kvs; len(kvs) > 0 {
		currentRev = kvs[0].ModRevision
	}
	return 0, currentRev == mod, nil
}

// fetchVersions reads the current version and the given earlier one at the same revision.
func (s *Setting[T]) fetchVersions(ctx context.Context, version int64) (cur, former *mvccpb.KeyValue, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	r, err := s.c.Etcd().Txn(ctx).Then(clientv3.OpGet(s.key), clientv3.OpGet(settingform.Former(s.key, version))).Commit()
	if err != nil {
		return nil, nil, err
	}
	if kvs := r.Responses[0].GetResponseRange().Kvs; len(kvs) > 0 {
		cur = kvs[0]
	}
	if kvs := r.Responses[1].GetResponseRange().Kvs; len(kvs) > 0 {
		former = kvs[0]
	}
	return cur, former, nil
}

// awaitRevision waits until this process's cache has reached rev.
func (s *Setting[T]) awaitRevision(ctx context.Context, rev int64) error {
	for _, fresh := range s.keys.Watch(ctx) {
		if fresh.Revision >= rev {
			s.load()
			return nil
		}
		if errors.Is(fresh.Err, recipes.ErrClosed) {
			return fresh.Err
		}
	}
	return ctx.Err()
}
