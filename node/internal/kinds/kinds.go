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

// Root is the key prefix of all recipes. The layout below it is a stable storage format.
const Root = "/quorate/v1/"

// About describes the names and the keys of a kind.
type About struct {
	Name    string // singular: "lock"
	Plural  string // in routes, and on the page: "locks"
	Command string // the word after "peer"
	Keys    string // the key prefix of one recipe is Root + Keys + "/" + its escaped name + "/"
	Beside  string // an optional further prefix below Root whose changes affect the list

	// Claims is a regular expression for the prefix, below Root, of leased keys that give their owner a right, such as
	// holding a lock. A restore waits until these leases have expired. It is empty if the kind has no such keys.
	Claims string

	// Mounted is true if every mounted handler serves the kind. A new kind must leave it false: programs agreed only to
	// what their version exposed.
	Mounted bool
}

// Title is the plural for a heading.
func (a About) Title() string { return strings.ToUpper(a.Plural[:1]) + a.Plural[1:] }

// OfHolds concatenates the results of name for each kind whose keys are all claims.
func OfHolds(name func(About) []string) (all []string) {
	for _, k := range All() {
		if k.Claims == k.Keys+"/" {
			all = append(all, name(k.About)...)
		}
	}
	return all
}

// Of is a kind of recipe whose state has the type T. Programs get a T as JSON, so its JSON names must not change.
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

// A Kind is an [Of] with its type erased.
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

// CheckName returns an error if name is invalid. It calls Get with a cancelled context, so no request is sent.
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

// IsClaim reports whether key matches the [About.Claims] of any kind.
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
