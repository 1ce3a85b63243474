package cmdline

import (
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/urfave/cli/v2"
)

// unknownCommand says what was typed and what was probably meant.
func unknownCommand(at Level, word string) (what, why string) {
	names := commandNames(at)
	for _, meant := range otherTools[word] {
		if slices.Contains(names, meant) {
			return "unknown command " + strconv.Quote(word), "here it is " + meant
		}
	}
	return "unknown command " + strconv.Quote(word), guess(Nearest(word, names))
}

// guess suggests a name, unless that command or flag is destructive. People type a suggestion without reading its help.
// Suggesting the next nearest name instead would only mislead.
func guess(name string) string {
	if slices.Contains(destructive, name) {
		return ""
	}
	return "the nearest is " + name
}

// destructive lists the commands and flags that delete or replace data, take away what another process holds, or remove
// a machine from its cluster.
var destructive = append(strings.Fields(`leave unpair accept take-over reset restore import rollback back purge drop waive forget
	break resign revoke kill --force --give-up-data --erase --yes --purge --all --clear --lost --no-wait --without --without-users`), deleting...)

// otherTools maps command names of other tools to ours. This map is tried first, because the command with the nearest
// spelling may do the opposite: the nearest to get would be set.
var otherTools = map[string][]string{
	"get":    {"show"},
	"list":   {"ls"},
	"put":    {"set", "enqueue"},
	"add":    {"enqueue", "put"},
	"push":   {"enqueue"},
	"pop":    {"receive"},
	"leader": {"show", "status"},
	"health": {"status"},
	"info":   {"show", "status"},
	"nodes":  {"member"},
	"logs":   {"events"},
	"backup": {"save", "snapshot"},
}

// unknownFlag names the unknown flag, and suggests the nearest flag that this command line accepts.
func unknownFlag(path []Level, word string) (what, why string) {
	names := []string{"--help"}
	for _, l := range path {
		names = append(names, flagNames(l.Flags)...)
	}
	if last := path[len(path)-1]; last.ours && !last.runs {
		for _, c := range last.Commands { // the user may have left out the subcommand
			names = append(names, flagNames(c.Flags)...)
		}
	}
	near := Nearest(word, names)
	if len(word) == 2 && len(near) == 2 { // all one-letter flags are equally near
		if i := slices.IndexFunc(names, func(n string) bool { return strings.HasPrefix(n, "-"+word) }); i >= 0 {
			near = names[i]
		}
	}
	why = guess(near)
	if shapeOf(path[len(path)-1].Takes).max > 0 {
		why = strings.TrimPrefix(why+", and an argument that begins with - comes after --", ", and ")
	}
	return "unknown flag " + word, why
}

func flagNames(flags []cli.Flag) (names []string) {
	for _, f := range flags {
		for _, n := range f.Names() {
			names = append(names, dashed(n))
		}
	}
	return names
}

func dashed(name string) string {
	if len(name) == 1 {
		return "-" + name
	}
	return "--" + name
}

func commandNames(at Level) []string {
	var names []string
	for _, c := range at.Commands {
		if !c.Hidden {
			names = append(names, c.Name)
		}
	}
	return names
}

// Nearest returns the name with the fewest edits to word, ignoring case. In a tie it prefers the
// name with the longer common prefix, and then the one that comes first in names.
func Nearest(word string, names []string) string {
	best, least, shared := "", 0, 0
	word = normalize(word)
	for _, n := range names {
		d, s := edits(word, normalize(n)), common(word, normalize(n))
		if best == "" || d < least || d == least && s > shared {
			best, least, shared = n, d, s
		}
	}
	return best
}

// normalize normalizes a name, so that dataDir, data-dir and DATA_DIR are the same.
func normalize(name string) string {
	var b strings.Builder
	for i, r := range name {
		if unicode.IsUpper(r) && i > 0 && unicode.IsLower(rune(name[i-1])) {
			b.WriteByte('-')
		}
		b.WriteRune(unicode.ToLower(r))
	}
	return strings.ReplaceAll(b.String(), "_", "-")
}

func common(a, b string) int {
	n := 0
	for n < len(a) && n < len(b) && a[n] == b[n] {
		n++
	}
	return n
}

// edits is the Levenshtein distance, where swapping two neighbours is one edit
// (optimal string alignment).
func edits(a, b string) int {
	var before []int
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := 1; i <= len(a); i++ {
		next := make([]int, len(b)+1)
		next[0] = i
		for j := 1; j <= len(b); j++ {
			cost := 1
			if a[i-1] == b[j-1] {
				cost = 0
			}
			next[j] = min(row[j]+1, next[j-1]+1, row[j-1]+cost)
			if i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1] {
				next[j] = min(next[j], before[j-2]+1)
			}
		}
		before, row = row, next
	}
	return row[len(b)]
}

// flagLines are the visible flags as the help shows them.
func flagLines(flags []cli.Flag) []string {
	var lines []string
	for _, f := range flags {
		if v, ok := f.(cli.VisibleFlag); ok && v.IsVisible() && len(f.Names()) > 0 && f != cli.HelpFlag {
			lines = append(lines, strings.TrimRight(f.String(), " "))
		}
	}
	return lines
}
