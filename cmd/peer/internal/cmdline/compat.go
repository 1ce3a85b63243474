package cmdline

import (
	"cmp"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/internal/problem"
)

// A compatRule matches something that users of other tools type. It has either an alias or a hint.
type compatRule struct {
	under string // the commands after which it applies, separated by |
	typed string // command words or flags, separated by |
	alias string // our words for it
	hint  string // advice; ETCDCTL stands for etcdctl with the node's endpoint
}

// Special values of the fields of a compatRule.
const (
	top            = ""            // under: before any command
	anyGroup       = "(group)"     // under: after any command
	anywhere       = "(anywhere)"  // under: both
	wrongArguments = "(arguments)" // typed: too few or too many arguments
	otherFlags     = "(flags)"     // typed: an unknown flag that resembles none of ours
	redundant      = "(redundant)" // alias: the flag asks for what the command does anyway
)

func alias(under, typed, ours string) compatRule {
	return compatRule{under: under, typed: typed, alias: ours}
}
func hint(under, typed, text string) compatRule {
	return compatRule{under: under, typed: typed, hint: text}
}

// rulesAt returns the rules that apply after the last command of path.
func rulesAt(path []Level) (found []compatRule) {
	mount := Line{Path: path}.MountPath()
	if !slices.ContainsFunc(mount[len(mount)-1].Commands, func(c *cli.Command) bool { return Marked(c.Flags) }) {
		return nil // our commands are mounted further down
	}
	level := PathName(path[len(mount):])
	for _, r := range compatRules {
		if r.under == anywhere || (r.under == anyGroup && level != top) || slices.Contains(strings.Split(r.under, "|"), level) {
			found = append(found, r)
		}
	}
	return found
}

// match returns how many of the leading words the rule covers, or 0.
func (r compatRule) match(words ...string) int {
	for typed := range strings.SplitSeq(r.typed, "|") {
		want := strings.Fields(typed)
		if len(want) <= len(words) && slices.Equal(want, words[:len(want)]) {
			return len(want)
		}
	}
	return 0
}

// target returns the command of ours with which the alias begins, or nil if the level has none.
func (r compatRule) target(level Level) *cli.Command {
	name, _, _ := strings.Cut(r.alias, " ")
	if c := level.command(name); c != nil && Marked(c.Flags) {
		return c
	}
	return nil
}

// expandCommand replaces an alias at the beginning of words. It returns nil if there is none.
func expandCommand(path []Level, words []string) []string {
	for _, r := range rulesAt(path) {
		if n := r.match(words...); n > 0 && r.target(path[len(path)-1]) != nil {
			return slices.Concat(strings.Fields(r.alias), words[n:])
		}
	}
	return nil
}

// expandFlag returns our form of an unknown flag, or redundant, or "".
func expandFlag(path []Level, raw rawFlag) string {
	for _, r := range rulesAt(path) {
		if r.alias == "" || r.match("-"+raw.name) == 0 {
			continue
		}
		name, _, hasValue := strings.Cut(strings.TrimPrefix(r.alias, "--"), "=")
		known := path[len(path)-1].AcceptsFlag(name)
		switch {
		case !raw.hasValue && (known || r.alias == redundant):
			return r.alias
		case known && !hasValue:
			return r.alias + "=" + raw.value
		}
	}
	return ""
}

// findHint returns the advice for words, or "".
func findHint(path []Level, words ...string) string {
	for _, r := range rulesAt(path) {
		if r.hint != "" && r.match(words...) > 0 {
			return strings.ReplaceAll(withProgramName(path, r.hint), "ETCDCTL", etcdctlCommand(path[0]))
		}
	}
	return ""
}

var peerCommand = regexp.MustCompile(`\bpeer [a-z-]+`)

// withProgramName rewrites the commands in text for the program that has mounted them.
func withProgramName(path []Level, text string) string {
	mount := Line{Path: path}.MountPath()
	return peerCommand.ReplaceAllStringFunc(text, func(found string) string {
		name := strings.TrimPrefix(found, "peer ")
		if mount[len(mount)-1].command(name) == nil {
			return found
		}
		return PathName(mount) + " " + name
	})
}

// etcdctlCommand returns the command that runs etcdctl on the default node.
func etcdctlCommand(root Level) string {
	socket := cmp.Or(os.Getenv("PEER_SOCKET"), defaultSocket(root))
	return "etcdctl --endpoints " + problem.ShellQuote("unix://"+filepath.Join(filepath.Dir(socket), "etcd.sock"))
}

func defaultSocket(l Level) string {
	if f, ok := FlagOf(l.Flags, "socket").(*cli.StringFlag); ok && l.ours && f.Value != "" {
		return f.Value
	}
	for _, c := range l.Commands {
		if socket := defaultSocket(CommandLevel(c)); socket != "" {
			return socket
		}
	}
	return ""
}
