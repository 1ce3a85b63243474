// Package setting keeps values that all processes of a program share: limits, switches, the
// configuration of a fleet. Each process has a copy, so reading one costs nothing, and sees a
// change at once. Every change is a version: it can be looked up, and rolled back.
//
// Promised: versions of a setting grow by one, whichever process writes, and even if answers are
// lost. A running process never falls back to the default because the cluster is unreachable, or
// because its store was emptied: only Delete does that. A value that does not decode, or that
// Validate refuses, is not shown; the last good one stays.
//
// Not promised: that all processes change at the same moment; that a value is kept from those who
// may read settings. [Setting.MarkSecret] only keeps it off the status page and out of errors and logs.
//
// It is for up to 700 KiB a value, and 20 former versions are kept.
package setting

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/settingform"
	"github.com/quorate/quorate/recipes"
)

var (
	// ErrChanged: the setting has another version than the one that the change was meant for.
	// Why: another process has changed it, the version is no longer kept, or the store was emptied.
	// Do: look at Now and History, and decide again.
	ErrChanged = errors.New("the setting has a different version")
	// ErrRefused: a value is neither written nor shown, or an agent will not apply it.
	// Why: Validate refuses it, it is too large, or it does not read back as it was; or the agent says why.
	// Do: set a good value, or roll back to one; the last good one stays meanwhile.
	ErrRefused = errors.New("value not acceptable")
)

const (
	currentRoot = settingform.NowRoot
	historyRoot = settingform.WasRoot
)

// A Setting is one value of type T, which is kept as JSON. If T has a method Validate() error,
// no value that it refuses is written or shown. All methods may be called by many goroutines.
// Make a Setting once and keep it: it remembers the last good value.
type Setting[T any] struct {
	c             *recipes.Client
	name          string
	err           error  // what is wrong with the name
	key           string // of the present version
	historyPrefix string // prefix of the former ones
	codec         codec[T]
	keys          *recipes.Keys

	current atomic.Pointer[view[T]]
	mu      sync.Mutex // held while now is replaced
}

// A Version is one value in the history of a setting.
type Version[T any] struct {
	Value   T         `json:"value"`             // the default if Deleted, or if Number is 0
	Number  int64     `json:"version"`           // from 1; 0: it was never set
	As      int64     `json:"as,omitempty"`      // its number elsewhere; see SetOptions.As
	Deleted bool      `json:"deleted,omitempty"` // since then the default applies
	At      time.Time `json:"at,omitzero"`       // by the writer's clock
	By      string    `json:"by,omitempty"`      // the writer, for people
}

// view is what readers see. It never changes.
type view[T any] struct {
	Version[T]
	raw        []byte    // what was read last, whether it is shown or not
	newest     versionID // of raw
	epoch      uint64    // of the copy that it was read from
	generation int       // changes whenever Watch must yield
	known      bool      // a copy that followed the cluster has said that this is the value
	loadErr    error     // why it is not known
	err        error     // why the newest version is not shown
}

// New returns the setting of that name, any 1 to 255 bytes. While it has no value, and once it
// was deleted, it is def. A bad name is reported by Now and by all methods that write.
func New[T any](src recipes.Source, name string, def T) *Setting[T] {
	esc := url.PathEscape(name)
	s := &Setting[T]{c: src.Recipes(), name: name, key: currentRoot + esc + "/now", historyPrefix: historyRoot + esc + "/", codec: newCodec(def)}
	if name == "" || len(name) > 255 {
		s.err = &problem.Error{Problem: problem.Problem{Code: "name", What: fmt.Sprintf("a setting's name of %d bytes is invalid", len(name)),
			Why: "it is part of a key", Do: "use a name of 1 to 255 bytes"}, Err: recipes.ErrName}
	}
	s.keys = s.c.Keys(currentRoot + esc + "/")
	s.current.Store(&view[T]{Version: Version[T]{Value: def}})
	return s
}

// Load returns the value from memory. Do not change what it refers to. The very first call waits
// for the cluster, up to a second. Load cannot tell that the value is not known yet; ask Now if
// the default would be wrong then.
func (s *Setting[T]) Load() T { return s.load().Value }

// Now returns the value with its version. It returns an error while it is not known whether there
// is a value, and if the newest version is invalid. With the error it returns the last good version
// or the default.
func (s *Setting[T]) Now() (Version[T], error) {
	if s.err != nil {
		return s.current.Load().Version, s.err
	}
	n := s.load()
	return n.Version, s.viewError(n)
}

func (s *Setting[T]) viewError(n *view[T]) error {
	if n.err != nil || n.known {
		return n.err
	}
	return fmt.Errorf("setting %q is not loaded yet: %w", s.name, n.loadErr)
}

// Fresh says how current this process's copy is.
func (s *Setting[T]) Fresh() recipes.Freshness { return s.keys.Fresh() }

// Watch yields what Now returns, now and after each change. If changes follow quickly it may
// skip all but the last. It ends with ctx, or when the client is closed.
func (s *Setting[T]) Watch(ctx context.Context) iter.Seq2[Version[T], error] {
	return func(yield func(Version[T], error) bool) {
		if s.err != nil {
			yield(s.Now())
			return
		}
		yielded := -1
		for range s.keys.Watch(ctx) {
			if cur := s.load(); cur.generation != yielded {
				yielded = cur.generation
				if !yield(cur.Version, s.viewError(cur)) {
					return
				}
			}
		}
	}
}
