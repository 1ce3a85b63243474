package recipes

import (
	"maps"
	"time"
)

// Each write of a registration goes through the log of every member, and reaches every reader of
// the service. So each kind of call has a minimum time between its writes.
const (
	metadataEvery = time.Second
	appliedEvery  = 100 * time.Millisecond
)

// SetMetadata changes one field of the instance's Metadata; an empty value removes it. It does
// not wait, and may be called as often as you like: others see the change within about a second
// while the cluster answers. Of several changes within one second, they see only the last. Wait and
// Update wait for it too. The error wraps ErrInstance if the field is not valid text, or makes the
// instance too large; nothing is changed then.
func (r *Registration) SetMetadata(key, value string) error {
	return r.change(metadataEvery, func(in *Instance) {
		in.Metadata = with(in.Metadata, key, value)
	})
}

// An Applied is an instance's report on a setting.
type Applied struct {
	Version int64  `json:"version"`
	Write   string `json:"write,omitempty"`   // tells it from a version of that number in a store that was lost
	Error   string `json:"error,omitempty"`   // why the instance does not use that version
	Refused bool   `json:"refused,omitempty"` // the instance will never use it: the error is permanent
}

// SetApplied publishes this instance's report on a setting; the zero Applied removes the report.
// setting.Setting.Apply calls it. It works as SetMetadata does, but others see the change within
// about a tenth of a second. A new registration has no reports.
func (r *Registration) SetApplied(setting string, a Applied) error {
	return r.change(appliedEvery, func(in *Instance) {
		in.Applied = with(in.Applied, setting, a)
	})
}

// with returns a copy of m with that value; without the key if it is zero.
func with[V comparable](m map[string]V, key string, value V) map[string]V {
	var zero V
	all := map[string]V{}
	maps.Copy(all, m)
	if all[key] = value; value == zero {
		delete(all, key)
	}
	return all
}

// change declares the change that f makes. If another such change was declared within the interval
// every, the declaration is delayed until that interval is over. f must copy the maps that it
// changes.
func (r *Registration) change(every time.Duration, f func(*Instance)) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	in := r.in
	f(&in)
	if in.equal(r.in) {
		return nil
	}
	in, err := in.checked()
	if err != nil {
		return err
	}
	r.in = in
	at := r.paced.Add(every)
	switch left := time.Until(at); {
	case left <= 0:
		r.paceLocked()
	case r.due == nil || at.Before(r.dueAt): // else it goes along
		if r.due != nil {
			r.due.Stop()
		}
		var due *time.Timer
		due = time.AfterFunc(left, func() {
			r.mu.Lock()
			defer r.mu.Unlock()
			if r.due == due { // else another change took it along
				r.paceLocked()
			}
		})
		r.due, r.dueAt = due, at
	}
	return nil
}

// paceLocked declares all changes so far.
func (r *Registration) paceLocked() {
	r.paced = time.Now()
	r.changedLocked()
}
