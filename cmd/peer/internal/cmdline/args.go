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
//   - A command or flag that is unknown may be an alias, or get a hint: see compatRules.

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

// A rawFlag is a flag as written on the command line, before it is bound to a command.
type rawFlag struct {
	word       string // as it was written: "--ttl"
	name       string
	value      string
	hasValue   bool // a value was given
	takesValue bool // assumed while parsing; parser.finish checks the assumption
	level      int  // the index in Path of the command after which the flag was written
}

type parser struct {
	Line
	flags       []rawFlag
	err         error // the first error; reported only if the command is ours
	aliased     bool  // a command was given by an alias
	helpCommand bool  // the user typed "help" as a command, rather than asking with -h or --help
}

// Parse parses args, in which args[0] is the program. Any error is a usage error. Parse has no side
// effects.
func Parse(root Level, args []string) (Line, error) {
	p := &parser{Line: Line{Path: []Level{root}}}
	rest := args[1:]
	for len(rest) > 0 {
		word := rest[0]
		rest = rest[1:]
		level := p.Last()
		// group is true if the parser expects a subcommand at this position.
		group := len(level.Commands) > 0 && !(parseArgSpec(level.ArgsUsage).cmd && p.isName(word, rest))
		switch {
		case word == "--" && group && !level.ours:
			return Line{Argv: args, Foreign: true}, nil
		case word == "--" && group:
			p.fail("a command must come before --", "")
			rest = nil
		case word == "--":
			rest = p.parseAfterDashes(rest)
		case IsFlag(word):
			rest = p.parseFlag(word, rest)
		case group:
			c := level.command(word)
			libraryHelps := level.hasHelpCommand && (word == "help" || word == "h")
			words := append([]string{word}, rest...)
			expanded := expandCommand(p.Path, words)
			switch {
			case c != nil:
				p.Path = append(p.Path, CommandLevel(c))
			case !level.ours && (level.hasAction || libraryHelps):
				return Line{Argv: args, Foreign: true}, nil
			case word == "help" && p.err == nil:
				p.Help = true
				p.helpCommand = true
			case expanded != nil:
				rest = expanded
				p.aliased = true
			case p.firstUnknownFlag() != "": // for `dev --node 3`, report the unknown flag --node, not an unknown command "3"
				p.fail(unknownFlag(p.Path, p.firstUnknownFlag()))
				rest = nil
			default:
				p.fail(unknownCommand(p.Path, words))
				rest = nil
			}
			if !p.Last().containsOurs() {
				return Line{Argv: args, Foreign: true}, nil
			}
		default:
			p.Operands = append(p.Operands, word)
		}
	}
	noArgs := len(p.Operands) == 0 && !slices.Contains(args, "--")
	bareAlias := p.aliased && !p.Help && noArgs
	if ls := p.Last().command("ls"); ls != nil && bareAlias {
		p.Path = append(p.Path, CommandLevel(ls)) // as in `peer members`
	}
	return p.finish(args)
}

// isName reports whether word is an argument, such as a lock's name, rather than a subcommand. rest holds the words
// that follow. isName is called for commands that have subcommands and also take NAME -- CMD, such as `peer lock`.
func (p *parser) isName(word string, rest []string) bool {
	i := slices.Index(rest, "--")
	cmdFollows := i >= 0 && (i+1 == len(rest) || !IsFlag(rest[i+1]))
	isAlias := i < 0 && expandCommand(p.Path, []string{word}) != nil
	mayBeSubcommand := len(p.Operands) == 0 && (p.Last().command(word) != nil || isAlias)
	return word == "--" || cmdFollows || !mayBeSubcommand
}

// firstUnknownFlag returns the first flag that neither a command in Path nor a subcommand of the last one defines,
// or "".
func (p *parser) firstUnknownFlag() string {
	for _, raw := range p.flags {
		if p.lookupFlag(raw) == nil && p.Last().subcommandFlag(raw.name) == nil {
			return raw.word
		}
	}
	return ""
}

// parseAfterDashes reads the words after a --, and returns those that remain to be parsed.
func (p *parser) parseAfterDashes(rest []string) []string {
	s := parseArgSpec(p.Last().ArgsUsage)
	switch {
	case !s.cmd:
		p.Operands = append(p.Operands, rest...)
	case len(p.Operands) >= s.min:
		p.Cmd = rest
	case len(rest) > 0: // NAME is still missing, so the next word is NAME, even if it begins with a dash
		p.Operands = append(p.Operands, rest[0])
		return rest[1:]
	}
	return nil
}

// parseFlag parses word as a flag, and returns the remaining words. If the flag needs a value and word has no "=", the
// value is rest[0].
func (p *parser) parseFlag(word string, rest []string) []string {
	raw := rawFlag{level: len(p.Path) - 1}
	raw.word, raw.value, raw.hasValue = strings.Cut(word, "=")
	raw.name = strings.TrimPrefix(strings.TrimPrefix(raw.word, "-"), "-")

	f := p.lookupFlag(raw)
	if f == nil {
		f = p.lookupFlagAhead(raw.name, rest)
	}
	if f == nil {
		switch ours := expandFlag(p.Path, raw); ours {
		case "":
		case redundant:
			return rest
		default:
			n := len(p.flags)
			rest = p.parseFlag(ours, rest)
			if len(p.flags) > n {
				p.flags[n].word = raw.word // errors quote what was typed
			}
			return rest
		}
	}
	namedHelp := raw.name == "h" || raw.name == "help"
	definedByCommand := f != nil && f != cli.HelpFlag
	switch {
	case namedHelp && !definedByCommand && !raw.hasValue:
		p.Help = true
		return rest
	case f == nil || !TakesValue(f): // finish reports unknown flags
	case raw.hasValue:
		raw.takesValue = true
	case len(rest) == 0 || rest[0] == "--":
		p.fail(raw.word+" needs a value", "")
		return rest
	case IsFlag(rest[0]):
		p.fail(raw.word+" needs a value", "a value that begins with - is written "+raw.word+"="+rest[0])
		return rest
	default:
		raw.takesValue = true
		raw.hasValue = true
		raw.value = rest[0]
		rest = rest[1:]
	}
	p.flags = append(p.flags, raw)
	return rest
}

// lookupFlagAhead returns the definition of a flag that precedes its command. It prefers a command that rest names,
// because --check, --prefix and --wait take a value only in some commands.
func (p *parser) lookupFlagAhead(name string, rest []string) cli.Flag {
	if f := findFlagAlong(p.Last(), name, rest); f != nil {
		return f
	}
	for i := range rest { // an alias may name the command, as in `peer --prefix get a/`
		if f := findFlagAlong(p.Last(), name, expandCommand(p.Path, rest[i:])); f != nil {
			return f
		}
	}
	return p.Last().subcommandFlag(name)
}

// findFlagAlong returns the definition of a flag in a command below level that words name, or nil.
func findFlagAlong(level Level, name string, words []string) cli.Flag {
	for _, word := range words {
		if c := level.command(word); c != nil && CommandLevel(c).AcceptsFlag(name) {
			level = CommandLevel(c)
			if f := FlagOf(level.Flags, name); f != nil && level.ours {
				return f
			}
		}
	}
	return nil
}

// lookupFlag returns the definition of a flag, or nil if no command in Path defines it. The rules at the top of this
// file give the search order.
func (p *parser) lookupFlag(raw rawFlag) cli.Flag {
	f, _ := p.bind(raw)
	return f
}

func (p *parser) bind(raw rawFlag) (cli.Flag, int) {
	for i := raw.level; i < len(p.Path); i++ {
		if f := FlagOf(p.Path[i].Flags, raw.name); f != nil {
			if last := len(p.Path) - 1; p.Path[i].runnableGroup && i < last {
				if under := FlagOf(p.Path[last].Flags, raw.name); under != nil {
					return under, last // parent and subcommand define the flag, but only the subcommand runs
				}
			}
			return f, i
		}
	}
	for i := raw.level - 1; i >= 0; i-- {
		if f := FlagOf(p.Path[i].Flags, raw.name); f != nil {
			return f, i
		}
	}
	return nil, 0
}

// fail records a usage error, unless there is one already.
func (p *parser) fail(what, why string) {
	if p.err == nil {
		p.err = Usage(p.Path, what, why)
	}
}

// finish assigns every flag to its command and checks the arguments.
func (p *parser) finish(args []string) (Line, error) {
	if p.Help {
		if !p.Last().ours { // urfave/cli prints the help for the host's commands
			return Line{Argv: args, Foreign: true}, nil
		}
		if p.helpCommand {
			return p.Line, p.err
		}
		return p.Line, nil
	}
	if p.err == nil && len(p.Last().Commands) > 0 && !p.Last().ours {
		return Line{Argv: args, Foreign: true}, nil
	}
	words := make([][]string, len(p.Path))
	version := false
	for _, raw := range p.flags {
		f, i := p.bind(raw)
		if f == nil {
			p.fail(unknownFlag(p.Path, raw.word))
			break
		}
		if TakesValue(f) != raw.takesValue {
			p.fail(raw.word+" comes before the command it belongs to", "write it after "+PathName(p.Path))
		}
		version = version || f == cli.VersionFlag
		word := "--" + f.Names()[0]
		if raw.hasValue {
			word += "=" + raw.value
		}
		words[i] = append(words[i], word)
	}
	if !version {
		p.checkArgs()
	}
	p.Argv = []string{args[0]}
	for i, l := range p.Path {
		if i > 0 {
			p.Argv = append(p.Argv, l.Name)
		}
		p.Argv = append(p.Argv, words[i]...)
	}
	return p.Line, p.err
}

// checkArgs compares the arguments with what the command takes.
func (p *parser) checkArgs() {
	level := p.Last()
	if len(level.Commands) > 0 && !level.runnableGroup {
		p.fail("a command is missing", "it is one of "+strings.Join(commandNames(level), ", "))
		return
	}
	s := parseArgSpec(level.ArgsUsage)
	advice := findHint(p.Path, wrongArguments)
	switch n := len(p.Operands); {
	case n < s.min:
		p.fail(s.names[n]+" is missing", advice)
	case n > s.max && s.cmd && p.Cmd == nil:
		p.fail("CMD must come after --", cmp.Or(advice, "only -- separates its flags from those of "+PathName(p.Path)))
	case n > s.max:
		p.fail("unexpected argument: "+strconv.Quote(p.Operands[s.max]), advice)
	case s.cmd && len(p.Cmd) == 0 && !s.cmdOptional:
		p.fail("CMD is missing", cmp.Or(advice, "it comes after --"))
	}
}

// IsFlag reports whether a word of a command line is a flag.
func IsFlag(word string) bool { return len(word) > 1 && word[0] == '-' && word != "--" }

// MountPath returns the leading part of l.Path that belongs to the host, the program that mounts peer's commands. For
// `acme cluster lock show`, it returns the levels "acme" and "cluster".
func (l Line) MountPath() []Level {
	path := l.Path
	for len(path) > 1 && path[len(path)-1].ours {
		path = path[:len(path)-1]
	}
	return path
}

// SiblingCommand returns the full command line for another of peer's commands. For example, if the commands are mounted
// under `acme cluster`, Beside("status") returns "acme cluster status".
func (l Line) SiblingCommand(words string) string { return PathName(l.MountPath()) + " " + words }
