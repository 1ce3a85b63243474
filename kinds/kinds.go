// Package kinds is the one table of the kinds of recipes: locks, queues, settings and so on. The HTTP
// routes, their description in OpenAPI, the status page, the commands of peer and the restore read it.
//
// A new kind gets an entry in table.go, and one in package kindtest. TestEveryPlace then names each
// place that still lacks it.
package kinds

import (
	"context"
	"errors"
	"iter"
	"net/url"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/quorate/quorate/recipes"
)

// Root is where the recipes keep their keys. The layout is a stored format, which stays.
const Root = "/quorate/v1/"

// About names a kind, and says where its keys are.
type About struct {
	Name    string // of one: "lock"
	Plural  string // in routes, and on the page: "locks"
	Command string // the word after "peer"
	Keys    string // each stands below Root + Keys + "/" + its escaped name + "/"
	Beside  string // the beginning of other keys below Root whose changes show in the list, if there are any

	// Claims is a regular expression for the beginning of those keys, below Root, that give their
	// owner a right while their lease lives. A restore waits until these leases have ended. It is
	// empty if the kind has no such keys.
	Claims string

	// Mounted says that every mounted handler shows the kind. A new kind must leave it false: programs
	// agreed only to what their version showed.
	Mounted bool
}

// Title is the plural for a heading.
func (a About) Title() string { return strings.ToUpper(a.Plural[:1]) + a.Plural[1:] }

// OfHolds returns the texts that name makes for each kind whose keys only say who holds what.
func OfHolds(name func(About) []string) (all []string) {
	for _, k := range All() {
		if k.Claims == k.Keys+"/" {
			all = append(all, name(k.About)...)
		}
	}
	return all
}

// Of is a kind of recipe whose state has the type T. Programs get a T as JSON, so its JSON names
// must stay.
type Of[T any] struct {
	About
	// List returns all that are in use, by name.
	List func(context.Context, *recipes.Client) ([]T, error)
	// Get returns the state of one name. An unused name has an empty state, and no error.
	Get func(ctx context.Context, c *recipes.Client, name string) (T, error)
	// Watch yields the state of one name, now and after each change. If it is nil, a Kind calls Get
	// after each change of the keys.
	Watch func(ctx context.Context, c *recipes.Client, name string) iter.Seq2[T, error]
}

// A Kind is an Of for code that treats all kinds alike.
type Kind struct {
	About
	Type  reflect.Type                                                                    // T
	List  func(context.Context, *recipes.Client) (any, error)                             // a []T
	Get   func(ctx context.Context, c *recipes.Client, name string) (any, error)          // a T
	Watch func(ctx context.Context, c *recipes.Client, name string) iter.Seq2[any, error] // never nil
}

// Any returns o as a Kind.
func (o Of[T]) Any() Kind {
	return Kind{
		About: o.About, Type: reflect.TypeFor[T](),
		List: func(ctx context.Context, c *recipes.Client) (any, error) { return o.List(ctx, c) },
		Get:  func(ctx context.Context, c *recipes.Client, name string) (any, error) { return o.Get(ctx, c, name) },
		Watch: func(ctx context.Context, c *recipes.Client, name string) iter.Seq2[any, error] {
			if o.Watch == nil {
				return Reread(ctx, c, Root+o.Keys+"/"+url.PathEscape(name)+"/", func(ctx context.Context) (any, error) { return o.Get(ctx, c, name) })
			}
			return func(yield func(any, error) bool) {
				for one, err := range o.Watch(ctx, c, name) {
					if !yield(one, err) {
						return
					}
				}
			}
		},
	}
}

// WatchAll yields the list now and after each change.
func (k Kind) WatchAll(ctx context.Context, c *recipes.Client) iter.Seq2[any, error] {
	var more []string
	if k.Beside != "" {
		more = append(more, Root+k.Beside)
	}
	return Reread(ctx, c, Root+k.Keys+"/", func(ctx context.Context) (any, error) { return k.List(ctx, c) }, more...)
}

// CheckName returns the error for a name that is not valid. It asks with a context that has ended, so
// no request is sent.
func (k Kind) CheckName(c *recipes.Client, name string) error {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if _, err := k.Get(ctx, c, name); errors.Is(err, recipes.ErrName) {
		return err
	}
	return nil
}

// Mounted returns the kinds that every mounted handler shows, and those of also, by their plurals.
func Mounted(also ...string) []Kind {
	return slices.DeleteFunc(All(), func(k Kind) bool { return !k.Mounted && !slices.Contains(also, k.Plural) })
}

// IsClaim reports whether a key gives its owner a right while its lease lives.
func IsClaim(key []byte) bool { return claimPattern().Match(key) }

var claimPattern = sync.OnceValue(func() *regexp.Regexp {
	var all []string
	for _, k := range All() {
		if k.Claims != "" {
			all = append(all, k.Claims)
		}
	}
	return regexp.MustCompile("^" + Root + "(" + strings.Join(all, "|") + ")")
})
