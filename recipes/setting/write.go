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
	// IfVersion is the version that the change was meant for; -1 if there must be none. If the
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
// If ctx ends before that, it returns the version with ctx's error; version 0 says that nothing is
// known to have been written. The error wraps recipes.ErrUnknownOutcome if the value may still be
// written.
func (s *Setting[T]) Set(ctx context.Context, v T, opts ...SetOptions) (int64, error) {
	body, err := s.form.encode(v)
	if err != nil {
		return 0, s.refuse(err, opts)
	}
	return s.write(ctx, opts, func(*mvccpb.KeyValue, head, []byte) ([]byte, bool, error) { return body, false, nil })
}

// Update changes the value by f, which is called again if another process has changed it
// meanwhile. An error of f ends it. It returns as Set does. Fields that T does not have are kept.
func (s *Setting[T]) Update(ctx context.Context, f func(*T) error, opts ...SetOptions) (int64, error) {
	return s.write(ctx, opts, func(now *mvccpb.KeyValue, h head, old []byte) ([]byte, bool, error) {
		if n := s.now.Load().Number; now == nil && n > 0 {
			return nil, false, fmt.Errorf("setting %q was at version %d, and the cluster has none now: %w", s.name, n, ErrChanged)
		}
		if now == nil || h.Deleted {
			old = nil
		}
		// Always a value of its own, which f may change.
		was, err := values.Marshal(s.form.def)
		if old != nil {
			was = over(old, s.form.fields)
		}
		var v T
		if err == nil {
			err = json.Unmarshal(was, &v)
		}
		if err != nil {
			return nil, false, s.refuse(err, opts)
		}
		own, _ := values.Marshal(v) // it came from JSON
		if err := f(&v); err != nil {
			return nil, false, err
		}
		next, err := s.form.encode(v)
		if err != nil {
			return nil, false, s.refuse(err, opts)
		}
		return s.form.keep(old, own, next), false, nil
	})
}

// keptWhenFull is the size in bytes up to which a deleted version is kept while the store is full.
const keptWhenFull = 4 << 10

// Delete makes the default apply again. That is a version too, and can be rolled back. It also works
// while the store is full, but then a value of more than 4 KiB is not kept. To free space, use Purge.
func (s *Setting[T]) Delete(ctx context.Context, opts ...SetOptions) (int64, error) {
	return s.write(ctx, opts, func(*mvccpb.KeyValue, head, []byte) ([]byte, bool, error) { return nil, true, nil })
}

// Rollback writes a new version with the value of a former one, which must be good. The error
// wraps ErrChanged if that one is not kept any more.
func (s *Setting[T]) Rollback(ctx context.Context, version int64, opts ...SetOptions) (int64, error) {
	var body []byte
	deleted, found := false, false
	kvs, err := s.stored(ctx)
	if err != nil {
		return 0, err
	}
	for _, kv := range kvs {
		if h, b, err := settingform.Decode(kv.Value); err == nil && h.Version == version {
			if _, err := s.read(kv.Value); err != nil {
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
	return s.write(ctx, opts, func(*mvccpb.KeyValue, head, []byte) ([]byte, bool, error) { return body, deleted, nil })
}

func (s *Setting[T]) refuse(why error, opts []SetOptions) error {
	if len(opts) > 0 && opts[0].Secret {
		why = withhold(why)
	} else {
		why = s.discreet(why)
	}
	return refused(fmt.Sprintf("the value for setting %q is invalid", s.name), why, "use another value")
}

// A change decides on the next version from the present one.
type change func(now *mvccpb.KeyValue, h head, body []byte) (next []byte, deleted bool, err error)

// write adds exactly one version, even if answers are lost. Each try demands the revision that it
// was based on. After a lost answer, write reads the version that the try would have made. That
// version's writer shows whether the try got through.
func (s *Setting[T]) write(ctx context.Context, opts []SetOptions, next change) (int64, error) {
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
		if try > 1 && !pause(ctx, try) {
			if refusal != nil && (etcderr.Corrupt(refusal) || s.c.Majority().Err == nil) {
				last = refusal
			}
			if last != nil {
				return fail(unanswered(ctx, s.c, began, last))
			}
			return fail(ctx.Err())
		}
		var now, was *mvccpb.KeyValue
		now, was, last = s.stands(ctx, doubt)
		if last != nil {
			last = orClosed(s.c, last)
			if isFinal(last) {
				return fail(last)
			}
			continue
		}
		h := head{}
		body := []byte(nil)
		mod := int64(0)
		if now != nil {
			var err error
			if h, body, err = settingform.Decode(now.Value); err != nil {
				return fail(fmt.Errorf("the current version cannot be read, and was not changed: %w", err))
			}
			mod = now.ModRevision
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
				return doubt, s.await(ctx, mod)
			}
			doubt = 0 // it demands what is not there any more
		}
		if stop, err := o.decide(s.name, h); stop {
			if err == nil && o.Secret && !s.marked() { // an earlier build may have seeded it
				err = s.MarkSecret(ctx, true)
			}
			return h.Version, err
		}
		value, deleted, err := next(now, h, body)
		if err != nil {
			if doubt != 0 {
				return fail(err)
			}
			return 0, err
		}
		n := h.Version + 1
		line := head{As: max(o.As, 0), At: time.Now().UTC().Truncate(time.Second), By: s.c.Owner(), Deleted: deleted, Format: settingform.Format, Version: n, Write: id}
		if o.As == 0 {
			line.As = h.As
		}
		rev, guarded, err := s.put(ctx, o, now, mod, h.Version, line.Encode(value))
		if deleted && space.Cause(err) != nil {
			// A deletion may use the reserve of a full store. A large value has no room there, and is not kept.
			if len(now.GetValue()) > keptWhenFull {
				now = nil
			}
			rev, guarded, err = s.put(space.Reserve(ctx), o, now, mod, h.Version, line.Encode(value))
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
			return n, s.await(ctx, rev)
		}
	}
}

// decide reports whether the write must be skipped, given the version in h.
func (o SetOptions) decide(name string, h head) (stop bool, err error) {
	if o.IfVersion != 0 && max(o.IfVersion, 0) != h.Version {
		return true, fmt.Errorf("setting %q is at version %d, not %d: %w", name, h.Version, max(o.IfVersion, 0), ErrChanged)
	}
	return o.IfVersion == 0 && o.As != 0 && o.As <= h.As, nil
}

// put returns the revision of the write; 0 if another has written before, and guarded if only
// the guard refused it.
func (s *Setting[T]) put(ctx context.Context, o SetOptions, now *mvccpb.KeyValue, mod, version int64, value string) (rev int64, guarded bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, tryTimeout)
	defer cancel()
	conds := []clientv3.Cmp{clientv3.Compare(clientv3.ModRevision(s.key), "=", mod)}
	if o.Guard != nil {
		conds = append(conds, o.Guard.Guard())
	}
	ops := settingform.Replace(s.key, now.GetValue(), version, value)
	if o.Secret {
		ops = append(ops, s.marking())
	}
	r, err := s.c.Etcd().Txn(ctx).If(conds...).Then(ops...).Else(clientv3.OpGet(s.key, clientv3.WithKeysOnly())).Commit()
	switch {
	case err != nil:
		return 0, false, err
	case r.Succeeded:
		return r.Header.Revision, false, nil
	}
	stands := int64(0)
	if kvs := r.Responses[0].GetResponseRange().Kvs; len(kvs) > 0 {
		stands = kvs[0].ModRevision
	}
	return 0, stands == mod, nil
}

// stands reads the present version, and the former one of that number, at one revision.
func (s *Setting[T]) stands(ctx context.Context, version int64) (now, was *mvccpb.KeyValue, err error) {
	ctx, cancel := context.WithTimeout(ctx, tryTimeout)
	defer cancel()
	r, err := s.c.Etcd().Txn(ctx).Then(clientv3.OpGet(s.key), clientv3.OpGet(settingform.Former(s.key, version))).Commit()
	if err != nil {
		return nil, nil, err
	}
	if kvs := r.Responses[0].GetResponseRange().Kvs; len(kvs) > 0 {
		now = kvs[0]
	}
	if kvs := r.Responses[1].GetResponseRange().Kvs; len(kvs) > 0 {
		was = kvs[0]
	}
	return now, was, nil
}

// await returns when this process's copy has what was written at rev.
func (s *Setting[T]) await(ctx context.Context, rev int64) error {
	for _, fresh := range s.keys.Watch(ctx) {
		if fresh.Revision >= rev {
			s.look()
			return nil
		}
		if errors.Is(fresh.Err, recipes.ErrClosed) {
			return fresh.Err
		}
	}
	return ctx.Err()
}
