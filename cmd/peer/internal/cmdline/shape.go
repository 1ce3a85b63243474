package cmdline

import (
	"flag"
	"strings"

	"github.com/urfave/cli/v2"
)

// A shape is how many arguments a command takes. It is read off the text that
// the help shows, so that the two cannot disagree: a bare word is required, a
// word in brackets optional, and -- says that CMD follows, which [-- makes optional.
type shape struct {
	names    []string
	min, max int
	cmd      bool
	noCmd    bool // CMD may be left out
}

func shapeOf(takes string) shape {
	var s shape
	for _, word := range strings.Fields(takes) {
		switch {
		case word == "--", word == "[--":
			s.cmd, s.noCmd = true, word == "[--"
			return s
		case strings.HasPrefix(word, "["):
			s.max++
		default:
			s.min++
			s.max++
		}
		s.names = append(s.names, strings.Trim(word, "[]"))
	}
	return s
}

// Mark says that a command is ours. It stands among the flags, since a cli.Command has no other
// place for it, and has no name, so nobody can give it.
type Mark struct {
	Acts bool // the command does something by itself though it holds others
}

func (Mark) String() string            { return "" }
func (Mark) Apply(*flag.FlagSet) error { return nil }
func (Mark) Names() []string           { return nil }
func (Mark) IsSet() bool               { return false }

// Marked reports whether the flags are those of a command of ours.
func Marked(flags []cli.Flag) bool {
	_, ok := markOf(flags)
	return ok
}

func markOf(flags []cli.Flag) (Mark, bool) {
	for _, f := range flags {
		if m, ok := f.(Mark); ok {
			return m, true
		}
	}
	return Mark{}, false
}
