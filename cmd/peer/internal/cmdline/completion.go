package cmdline

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
)

// CompleteFlag at the end of a command line asks for the words that may follow. The scripts below
// use it. urfave/cli defines the flag's name.
const CompleteFlag = "--generate-bash-completion"

// The words after -- are another program's command line, which the shell completes without our
// help.
var completions = map[string]string{
	"bash": `_PROG_complete() {
	local cur="${COMP_WORDS[COMP_CWORD]}" words=("${COMP_WORDS[@]:0:COMP_CWORD}")
	if [[ " ${words[*]} " == *" -- "* ]]; then
		[[ "${words[COMP_CWORD-1]}" == -- ]] && COMPREPLY=($(compgen -c -- "$cur" | sort -u))
		return
	fi
	[[ "$cur" == -* ]] && words+=("$cur")
	COMPREPLY=($(compgen -W "$("${words[@]}" --generate-bash-completion 2>/dev/null)" -- "$cur"))
}
complete -o default -F _PROG_complete PROG
`,
	"zsh": `#compdef PROG
_PROG() {
	local -a opts ask
	local -i dashes=${words[(i)--]}
	if (( dashes < CURRENT )); then
		shift $dashes words
		(( CURRENT -= dashes ))
		_normal
		return
	fi
	ask=("${(@)words[1,CURRENT-1]}")
	[[ "${words[CURRENT]}" == -* ]] && ask+=("${words[CURRENT]}")
	opts=("${(@f)$("${ask[@]}" --generate-bash-completion 2>/dev/null)}")
	[[ -n "${opts[1]}" ]] && compadd -a opts || _files
}
if [[ "${funcstack[1]}" == _PROG ]]; then # a file of the fpath
	_PROG "$@"
else
	(( $+functions[compdef] )) || { autoload -Uz compinit && compinit -i; }
	compdef _PROG PROG
fi
`,
	"fish": `function __PROG_complete
	set -l words (commandline -opc)
	set -l cur (commandline -ct)
	if contains -- -- $words
		while test "$words[1]" != --
			set -e words[1]
		end
		complete -C (string join ' ' -- $words[2..-1] $cur)
		return
	end
	string match -q -- '-*' "$cur"; and set -a words $cur
	$words --generate-bash-completion 2>/dev/null
end
complete -c PROG -f -a '(__PROG_complete)'
`,
}

// Script returns the completion script of program for a shell: bash, zsh or fish.
func Script(shell, program string) (string, bool) {
	script, ok := completions[shell]
	return strings.ReplaceAll(script, "PROG", program), ok
}

// Complete prints the words that may come next in args. If the last of args begins with -, that
// word is still being typed.
func Complete(ctx context.Context, app *cli.App, args []string) error {
	before, typed := args, ""
	if last := args[len(args)-1]; len(args) > 1 && strings.HasPrefix(last, "-") {
		before, typed = args[:len(args)-1], last
	}
	l, _ := Parse(AppLevel(app), before)
	if l.Foreign {
		if typed == "--" { // with --, the library would run the command
			args = before
		}
		return RunLibrary(ctx, app, append(slices.Clone(args), CompleteFlag))
	}
	var next []string
	switch f := FlagOf(l.Last().Flags, strings.TrimLeft(typed, "-")); {
	case typed == "" && len(l.Operands) == 0:
		next = commandNames(l.Last())
	case typed == "" || (f != nil && TakesValue(f)): // a value follows; the shell may complete a file name
	default:
		for i := len(l.Path) - 1; i >= 0; i-- {
			for _, f := range l.Path[i].Flags {
				if v, ok := f.(cli.VisibleFlag); ok && v.IsVisible() && (i == len(l.Path)-1 || f != cli.VersionFlag) {
					next = append(next, flagNames([]cli.Flag{f})...)
				}
			}
		}
		next = append(next, "--help", "-h")
	}
	seen := map[string]bool{}
	for _, word := range next {
		if strings.HasPrefix(word, typed) && !seen[word] && !slices.Contains(before, word) {
			seen[word] = true
			fmt.Fprintln(app.Writer, word)
		}
	}
	return nil
}
