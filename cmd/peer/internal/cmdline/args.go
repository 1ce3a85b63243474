// Package cmdline parses a command line for commands of urfave/cli, and prints their help and
// completions. It defines no commands itself.
//
// In this package, "the library" is urfave/cli. A command is "ours" if it has a [Mark]. All other
// commands belong to the host, which is the program that mounts our commands.
package cmdline

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"
)

// urfave/cli has three limitations. First, it reads flags only up to the first argument. Second, it mistakes an
// argument for a subcommand of the same name, including the built-in help and h. That would break a lock named help.
// Third, it drops the first --. So this package parses the command line itself. urfave/cli gets only the part that it
// reads correctly: the command words, each followed by its flags. The arguments reach the command separately, in the
// context.
//
// Some commands run another program, as in `peer lock NAME -- CMD`. Below, CMD stands for that program and its
// arguments. The rules:
//
//   - Flags may appear anywhere before --.
//   - A command and its subcommands may define the same flag. The parser searches the line in this order: the command
//     just before the flag, then the commands to the right, then the commands to the left. The first match gets the
//     flag. The exception is a parent with its own action, such as lock in `lock show`. That action does not run when a
//     subcommand is called. So the last subcommand gets the flag instead, if it defines the flag too.
//   - A value that begins with - must be written --flag=-value. Without this rule, a flag whose value is missing
//     would take the next flag as its value.
//   - After -- nothing is a flag. A command that takes NAME -- CMD also accepts -- NAME -- CMD, so that NAME may
//     begin with a dash.
//   - Some commands take CMD and also have subcommands. For these, a -- on the line means that no subcommand is called.
//     So `lock "$NAME" -- CMD` runs CMD, even if $NAME is the name of a subcommand. There is one exception: if the word
//     after -- begins with a dash, it cannot be CMD. So `lock show -- --odd` calls the subcommand show, for the lock
//     named --odd.
//   - -h and --help work everywhere before CMD. The word help works too, but only where a command is expected:
//     `peer help lock` prints help, but `peer kv get help` reads the key named help.
//   - A command or flag that is unknown may be an alias, or get a hint: see habits.

// A Line is a parsed command line.
type Line struct {
	Argv     []string // the program, command words and flags: the part that urfave/cli gets
	Operands []string // the arguments
	Cmd      []string // CMD and its arguments, if the command runs one
	Path     []Level  // the app and the commands, in order
	Help     bool     // -h, --help or the word help was given
	Foreign  bool     // the command is not ours: urfave/cli gets the line unchanged
}

// Last is the command that runs.
func (l Line) Last() Level { return l.Path[len(l.Path)-1] }

// The type given holds one flag as the user wrote it on the command line, before the flag is assigned to a command.
type given struct {
	word  string // as it was written: "--ttl"
	name  string
	value string
	has   bool // a value was given
	takes bool // the parser assumed that the flag takes a value; reader.finish checks the assumption
	at    int  // the index in Path of the command after which the flag was written
}

type reader struct {
	Line
	flags   []given
	err     error // the first error; reported only if the command is ours
	aliased bool  // a command was given by an alias
	asked   bool  // the user typed "help" as a command, rather than asking with -h or --help
}

// Parse parses args, in which args[0] is the program. Any error is a usage error. Parse has no side
// effects.
func Parse(root Level, args []string) (Line, error) {
	r := &reader{Line: Line{Path: []Level{root}}}
	rest := args[1:]
	for len(rest) > 0 {
		word := rest[0]
		rest = rest[1:]
		at := r.Last()
		// group is true if the parser expects a subcommand at this position.
		group := len(at.Commands) > 0 && !(shapeOf(at.Takes).cmd && r.isName(word, rest))
		switch {
		case word == "--" && group && !at.ours:
			return Line{Argv: args, Foreign: true}, nil
		case word == "--" && group:
			r.fail("a command must come before --", "")
			rest = nil
		case word == "--":
			rest = r.dashes(rest)
		case IsFlag(word):
			rest = r.flag(word, rest)
		case group:
			c := at.command(word)
			libraryHelps := at.helps && (word == "help" || word == "h")
			words := append([]string{word}, rest...)
			expanded := expandCommand(r.Path, words)
			switch {
			case c != nil:
				r.Path = append(r.Path, CommandLevel(c))
			case !at.ours && (at.acts || libraryHelps):
				return Line{Argv: args, Foreign: true}, nil
			case word == "help" && r.err == nil:
				r.Help = true
				r.asked = true
			case expanded != nil:
				rest = expanded
				r.aliased = true
			case r.stray() != "": // for `dev --node 3`, report the unknown flag --node, not an unknown command "3"
				r.fail(unknownFlag(r.Path, r.stray()))
				rest = nil
			default:
				r.fail(unknownCommand(r.Path, words))
				rest = nil
			}
			if !r.Last().leads() {
				return Line{Argv: args, Foreign: true}, nil
			}
		default:
			r.Operands = append(r.Operands, word)
		}
	}
	if ls := r.Last().command("ls"); ls != nil && r.aliased && !r.Help && len(r.Operands) == 0 && !slices.Contains(args, "--") {
		r.Path = append(r.Path, CommandLevel(ls)) // as in `peer members`
	}
	return r.finish(args)
}

// isName reports whether word is an argument, such as a lock's name, rather than a subcommand. rest holds the words
// that follow. isName is called for commands that have subcommands and also take NAME -- CMD, such as `peer lock`.
func (r *reader) isName(word string, rest []string) bool {
	i := slices.Index(rest, "--")
	cmdFollows := i >= 0 && (i+1 == len(rest) || !IsFlag(rest[i+1]))
	isAlias := i < 0 && expandCommand(r.Path, []string{word}) != nil
	mayBeSubcommand := len(r.Operands) == 0 && (r.Last().command(word) != nil || isAlias)
	return word == "--" || cmdFollows || !mayBeSubcommand
}

// The method stray returns the first unknown flag in r.flags, or "". A flag is known if a command in r.Path defines it,
// or if a subcommand of the last command does.
func (r *reader) stray() string {
	for _, g := range r.flags {
		if r.find(g) == nil && r.Last().below(g.name) == nil {
			return g.word
		}
	}
	return ""
}

// dashes reads the words after a --, and returns those that remain to be parsed.
func (r *reader) dashes(rest []string) []string {
	s := shapeOf(r.Last().Takes)
	switch {
	case !s.cmd:
		r.Operands = append(r.Operands, rest...)
	case len(r.Operands) >= s.min:
		r.Cmd = rest
	case len(rest) > 0: // NAME is still missing, so the next word is NAME, even if it begins with a dash
		r.Operands = append(r.Operands, rest[0])
		return rest[1:]
	}
	return nil
}

// The method flag parses word as a flag, and returns the words that remain to be parsed. If the flag needs a value and
// word has no "=", the value is rest[0].
func (r *reader) flag(word string, rest []string) []string {
	g := given{at: len(r.Path) - 1}
	g.word, g.value, g.has = strings.Cut(word, "=")
	g.name = strings.TrimPrefix(strings.TrimPrefix(g.word, "-"), "-")

	f := r.find(g)
	if f == nil {
		f = r.findAhead(g.name, rest)
	}
	if f == nil {
		switch ours := expandFlag(r.Path, g); ours {
		case "":
		case redundant:
			return rest
		default:
			n := len(r.flags)
			rest = r.flag(ours, rest)
			if len(r.flags) > n {
				r.flags[n].word = g.word // errors quote what was typed
			}
			return rest
		}
	}
	namedHelp := g.name == "h" || g.name == "help"
	definedByCommand := f != nil && f != cli.HelpFlag
	switch {
	case namedHelp && !definedByCommand && !g.has:
		r.Help = true
		return rest
	case f == nil || !TakesValue(f): // an unknown flag is reported later, by the method finish
	case g.has:
		g.takes = true
	case len(rest) == 0 || rest[0] == "--":
		r.fail(g.word+" needs a value", "")
		return rest
	case IsFlag(rest[0]):
		r.fail(g.word+" needs a value", "a value that begins with - is written "+g.word+"="+rest[0])
		return rest
	default:
		g.takes = true
		g.has = true
		g.value = rest[0]
		rest = rest[1:]
	}
	r.flags = append(r.flags, g)
	return rest
}

// findAhead returns the definition of a flag that precedes its command. It prefers a command that rest names, because
// --check takes a value only in some commands.
func (r *reader) findAhead(name string, rest []string) cli.Flag {
	at := r.Last()
	for _, word := range rest {
		if c := at.command(word); c != nil && CommandLevel(c).Knows(name) {
			at = CommandLevel(c)
			if f := FlagOf(at.Flags, name); f != nil && at.ours {
				return f
			}
		}
	}
	return r.Last().below(name)
}

// find returns the definition of the flag g, or nil if no command in r.Path defines it. The rules at the top of this
// file give the order of the search.
func (r *reader) find(g given) cli.Flag {
	f, _ := r.bind(g)
	return f
}

func (r *reader) bind(g given) (cli.Flag, int) {
	for i := g.at; i < len(r.Path); i++ {
		if f := FlagOf(r.Path[i].Flags, g.name); f != nil {
			if last := len(r.Path) - 1; r.Path[i].runs && i < last {
				if under := FlagOf(r.Path[last].Flags, g.name); under != nil {
					return under, last // parent and subcommand define the flag, but only the subcommand runs
				}
			}
			return f, i
		}
	}
	for i := g.at - 1; i >= 0; i-- {
		if f := FlagOf(r.Path[i].Flags, g.name); f != nil {
			return f, i
		}
	}
	return nil, 0
}

// fail records a usage error, unless there is one already.
func (r *reader) fail(what, why string) {
	if r.err == nil {
		r.err = Usage(r.Path, what, why)
	}
}

// finish assigns every flag to its command and checks the arguments.
func (r *reader) finish(args []string) (Line, error) {
	if r.Help {
		if !r.Last().ours { // urfave/cli prints the help for the host's commands
			return Line{Argv: args, Foreign: true}, nil
		}
		if r.asked {
			return r.Line, r.err
		}
		return r.Line, nil
	}
	if r.err == nil && len(r.Last().Commands) > 0 && !r.Last().ours {
		return Line{Argv: args, Foreign: true}, nil
	}
	words := make([][]string, len(r.Path))
	version := false
	for _, g := range r.flags {
		f, i := r.bind(g)
		if f == nil {
			r.fail(unknownFlag(r.Path, g.word))
			break
		}
		if TakesValue(f) != g.takes {
			r.fail(g.word+" comes before the command it belongs to", "write it after "+PathName(r.Path))
		}
		version = version || f == cli.VersionFlag
		word := "--" + f.Names()[0]
		if g.has {
			word += "=" + g.value
		}
		words[i] = append(words[i], word)
	}
	if !version {
		r.check()
	}
	r.Argv = []string{args[0]}
	for i, l := range r.Path {
		if i > 0 {
			r.Argv = append(r.Argv, l.Name)
		}
		r.Argv = append(r.Argv, words[i]...)
	}
	return r.Line, r.err
}

// check compares the arguments with what the command takes.
func (r *reader) check() {
	at := r.Last()
	if len(at.Commands) > 0 && !at.runs {
		r.fail("a command is missing", "it is one of "+strings.Join(commandNames(at), ", "))
		return
	}
	s := shapeOf(at.Takes)
	advice := findHint(r.Path, wrongArguments)
	switch n := len(r.Operands); {
	case n < s.min:
		r.fail(s.names[n]+" is missing", advice)
	case n > s.max && s.cmd && r.Cmd == nil:
		r.fail("CMD must come after --", cmp.Or(advice, "only -- separates its flags from those of "+PathName(r.Path)))
	case n > s.max:
		r.fail("unexpected argument: "+strconv.Quote(r.Operands[s.max]), advice)
	case s.cmd && len(r.Cmd) == 0 && !s.noCmd:
		r.fail("CMD is missing", cmp.Or(advice, "it comes after --"))
	}
}

// IsFlag reports whether a word of a command line is a flag.
func IsFlag(word string) bool { return len(word) > 1 && word[0] == '-' && word != "--" }

// Mounted returns the leading part of l.Path that belongs to the host, the program that mounts peer's commands. For
// `acme cluster lock show`, it returns the levels "acme" and "cluster".
func (l Line) Mounted() []Level {
	path := l.Path
	for len(path) > 1 && path[len(path)-1].ours {
		path = path[:len(path)-1]
	}
	return path
}

// Beside returns the full command line for another of peer's commands. For example, if the commands are mounted under
// `acme cluster`, Beside("status") returns "acme cluster status".
func (l Line) Beside(words string) string { return PathName(l.Mounted()) + " " + words }
