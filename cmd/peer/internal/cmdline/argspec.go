package cmdline

import (
	"flag"
	"math"
	"strings"

	"github.com/urfave/cli/v2"
)

// A argSpec says how many arguments a command takes. It is parsed from the command's ArgsUsage, so
// the help and the parser cannot disagree. In ArgsUsage, a bare word is required, and a word in
// brackets is optional. The last argument can be repeated if it ends in "...". "--" says that CMD follows,
// and "[--" says that CMD may follow.
type argSpec struct {
	names       []string
	min, max    int
	cmd         bool
	cmdOptional bool // CMD may be left out
}

func parseArgSpec(argsUsage string) argSpec {
	var s argSpec
	for word := range strings.FieldsSeq(argsUsage) {
		switch {
		case word == "--", word == "[--":
			s.cmd, s.cmdOptional = true, word == "[--"
			return s
		case strings.HasPrefix(word, "["):
			s.max++
		default:
			s.min++
			s.max++
		}
		name, repeats := strings.CutSuffix(strings.Trim(word, "[]"), "...")
		s.names = append(s.names, name)
		if repeats {
			s.max = math.MaxInt
		}
	}
	return s
}

// Mark marks a command as ours, which means that this package parses its command line. The mark is
// kept among the flags, since a cli.Command has no other place for it. This flag has no name, so a
// user cannot set it.
type Mark struct {
	HasAction bool // the command has its own action, in addition to subcommands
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
