package cmdline_test

import (
	"errors"
	"io"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/cmd/peer/command"
	"github.com/quorate/quorate/cmd/peer/internal/cmdline"
)

// peerLevel is the tree of the peer binary, as Run reads it.
func peerLevel() cmdline.Level {
	app := command.App()
	app.Setup()
	return cmdline.AppLevel(app)
}

// acmeLevel is the tree of a product that has flags and commands of its own.
func acmeLevel() cmdline.Level {
	app := &cli.App{
		Name:  "acme",
		Flags: []cli.Flag{&cli.StringFlag{Name: "config", Aliases: []string{"o"}}, &cli.BoolFlag{Name: "loud"}},
		Commands: []*cli.Command{
			{Name: "cluster", Subcommands: command.Commands()},
			{Name: "serve", Flags: []cli.Flag{&cli.StringFlag{Name: "listen"}}, Action: func(*cli.Context) error { return nil }},
		},
	}
	app.Setup()
	return cmdline.AppLevel(app)
}

func words(s string) []string { return strings.Fields(s) }

func TestParse(t *testing.T) {
	for _, tt := range []struct {
		in       string
		argv     string // what the library sees
		operands string
		cmd      string
	}{
		// Flags may appear anywhere before --.
		{"peer status", "peer status", "", ""},
		{"peer status -o json", "peer status --output=json", "", ""},
		{"peer -o json status", "peer status --output=json", "", ""},
		{"peer status -o=json --socket s", "peer status --output=json --socket=s", "", ""},
		{"peer --socket s status", "peer status --socket=s", "", ""},
		{"peer --socket s kv get k", "peer kv get --socket=s", "k", ""},
		{"peer kv --socket s get k", "peer kv get --socket=s", "k", ""},
		{"peer kv get --socket s k", "peer kv get --socket=s", "k", ""},
		{"peer kv get k --socket s", "peer kv get --socket=s", "k", ""},
		{"peer kv get k -socket=s", "peer kv get --socket=s", "k", ""},
		{"peer kv del k --prefix", "peer kv del --prefix", "k", ""},
		{"peer kv del --prefix k", "peer kv del --prefix", "k", ""},
		{"peer kv del --prefix=false k", "peer kv del --prefix=false", "k", ""},
		{"peer events -f -o json", "peer events --follow --output=json", "", ""},
		{"peer lock x --try --ttl 5s -- true", "peer lock --try --ttl=5s", "x", "true"},
		{"peer lock --ttl 5s x -- true --try", "peer lock --ttl=5s", "x", "true --try"},
		{"peer --ttl 5s lock x -- true", "peer lock --ttl=5s", "x", "true"},

		// A command with both an action and subcommands.
		{"peer dev", "peer dev", "", ""},
		{"peer --nodes 3 dev", "peer dev --nodes=3", "", ""},
		{"peer dev kill n1 --dir d", "peer dev kill --dir=d", "n1", ""},
		{"peer dev --dir d kill n1", "peer dev kill --dir=d", "n1", ""},
		{"peer dev kill -- node", "peer dev kill", "node", ""},
		{"peer lock ls", "peer lock ls", "", ""},
		{"peer lock --socket s ls -o json", "peer lock ls --socket=s --output=json", "", ""},
		{"peer lock show ls", "peer lock show", "ls", ""},
		{"peer lock show x --timeout 1s", "peer lock show --timeout=1s", "x", ""},
		{"peer lock show -- --odd", "peer lock show", "--odd", ""},
		{"peer lock break --timeout 1s -- -x 5", "peer lock break --timeout=1s", "-x 5", ""},

		// A later one wins, so that scripts can add theirs.
		{"peer status -o json --output yaml", "peer status --output=json --output=yaml", "", ""},

		// A name is never mistaken for a command.
		{"peer lock help -- true", "peer lock", "help", "true"},
		{"peer lock h -- true", "peer lock", "h", "true"},
		{"peer lock ls -- true", "peer lock", "ls", "true"},
		{"peer lock show --ttl 5s -- true", "peer lock --ttl=5s", "show", "true"},
		{"peer lock show -- true -- -x", "peer lock", "show", "true -- -x"},
		{"peer lock lock -- lock", "peer lock", "lock", "lock"},
		{"peer lock try --try -- true", "peer lock --try", "try", "true"},
		{"peer kv get help", "peer kv get", "help", ""},
		{"peer kv get get", "peer kv get", "get", ""},
		{"peer kv put help h", "peer kv put", "help h", ""},
		{"peer kv ls help", "peer kv ls", "help", ""},

		// -- before the name quotes the name, -- after it starts CMD.
		{"peer lock -- ls -- true", "peer lock", "ls", "true"},
		{"peer lock -- --odd -- true", "peer lock", "--odd", "true"},
		{"peer lock -- -h -- true", "peer lock", "-h", "true"},
		{"peer lock -- -- -- true", "peer lock", "--", "true"},
		{"peer lock --try -- x -- true", "peer lock --try", "x", "true"},
		{"peer lock -- x --try -- true", "peer lock --try", "x", "true"},
		{"peer lock x -- -- true", "peer lock", "x", "-- true"},
		{"peer lock x -- sh -c true -- -h", "peer lock", "x", "sh -c true -- -h"},
		{"peer lock x -- peer lock y -- true", "peer lock", "x", "peer lock y -- true"},
		{"peer kv put k -- -5", "peer kv put", "k -5", ""},
		{"peer kv put -- k -5", "peer kv put", "k -5", ""},
		{"peer kv put -- --k --", "peer kv put", "--k --", ""},
		{"peer kv put k -", "peer kv put", "k -", ""},
		{"peer kv get -- -h", "peer kv get", "-h", ""},

		// Values that begin with - are tied to their flag.
		{"peer kv get k --socket=-s", "peer kv get --socket=-s", "k", ""},
		{"peer kv get k --socket=", "peer kv get --socket=", "k", ""},
		{"peer kv get k --socket a=b", "peer kv get --socket=a=b", "k", ""},
		{"peer kv put k --socket - v", "peer kv put --socket=-", "k v", ""},

		{"peer --version", "peer --version", "", ""},
		{"peer -v", "peer --version", "", ""},
	} {
		t.Run(tt.in, func(t *testing.T) {
			l, err := cmdline.Parse(peerLevel(), words(tt.in))
			if err != nil {
				t.Fatalf("parse: %v", err)
			}
			if l.Foreign || l.Help {
				t.Errorf("foreign %v, help %v, want neither", l.Foreign, l.Help)
			}
			check := func(what string, got []string, want string) {
				if !slices.Equal(got, words(want)) {
					t.Errorf("%s is %q, want %q", what, got, words(want))
				}
			}
			check("argv", l.Argv, tt.argv)
			check("operands", l.Operands, tt.operands)
			check("cmd", l.Cmd, tt.cmd)
		})
	}
}

func TestParseMounted(t *testing.T) {
	for _, tt := range []struct {
		in       string
		foreign  bool
		argv     string
		operands string
		cmd      string
	}{
		{"acme cluster lock help -- true", false, "acme cluster lock", "help", "true"},
		{"acme cluster --try lock x -- true", false, "acme cluster lock --try", "x", "true"},
		{"acme --config c cluster status", false, "acme --config=c cluster status", "", ""},
		{"acme cluster status --config c", false, "acme --config=c cluster status", "", ""},
		{"acme --socket s cluster status", false, "acme cluster status --socket=s", "", ""},

		// A flag that both levels define belongs to the one that it follows.
		{"acme -o c cluster status -o json", false, "acme --config=c cluster status --output=json", "", ""},

		// The product's own commands are left to the library.
		{"acme serve x --listen y", true, "acme serve x --listen y", "", ""},
		{"acme serve -h", true, "acme serve -h", "", ""},
		{"acme help", true, "acme help", "", ""},
		{"acme -h", true, "acme -h", "", ""},
		{"acme", true, "acme", "", ""},
		{"acme --loud", true, "acme --loud", "", ""},
		{"acme -- x", true, "acme -- x", "", ""},
		{"acme nonsense", true, "acme nonsense", "", ""},
		{"acme cluster", true, "acme cluster", "", ""},
		{"acme cluster -h", true, "acme cluster -h", "", ""},
		{"acme cluster help lock", true, "acme cluster help lock", "", ""},
		{"acme --bogus serve", true, "acme --bogus serve", "", ""},
	} {
		t.Run(tt.in, func(t *testing.T) {
			l, err := cmdline.Parse(acmeLevel(), words(tt.in))
			if err != nil {
				t.Fatalf("parse: %v", err)
			}
			if l.Foreign != tt.foreign {
				t.Errorf("foreign is %v, want %v", l.Foreign, tt.foreign)
			}
			if !slices.Equal(l.Argv, words(tt.argv)) || !slices.Equal(l.Operands, words(tt.operands)) || !slices.Equal(l.Cmd, words(tt.cmd)) {
				t.Errorf("got %q %q %q", l.Argv, l.Operands, l.Cmd)
			}
		})
	}
}

func TestParseHelp(t *testing.T) {
	for in, want := range map[string]string{
		"peer -h":                    "peer",
		"peer --help":                "peer",
		"peer kv -h":                 "peer kv",
		"peer -h lock":               "peer lock",
		"peer lock -h":               "peer lock",
		"peer lock x -h":             "peer lock",
		"peer lock x --help -- true": "peer lock",
		"peer lock --ttl 5s x -h":    "peer lock",
		"peer kv get help --help":    "peer kv get",
		"peer lock --nonsense -h":    "peer lock",
		"peer help":                  "peer",
		"peer help kv get":           "peer kv get",
		"peer help lock":             "peer lock",
		"peer kv help":               "peer kv",
		"peer dev help":              "peer dev",
	} {
		l, err := cmdline.Parse(peerLevel(), words(in))
		if err != nil || !l.Help || cmdline.PathName(l.Path) != want {
			t.Errorf("%s: help %v for %q, error %v; want the help of %q", in, l.Help, cmdline.PathName(l.Path), err, want)
		}
	}
	if l, err := cmdline.Parse(acmeLevel(), words("acme cluster lock -h")); err != nil || !l.Help || cmdline.PathName(l.Path) != "acme cluster lock" {
		t.Errorf("mounted: help %v for %q, error %v", l.Help, cmdline.PathName(l.Path), err)
	}
}

func TestParseRefuses(t *testing.T) {
	for _, tt := range []struct{ in, what string }{
		{"peer", "a command is missing: it is one of dev, run, config, "},
		{"peer kv", "a command is missing: it is one of get, put, del, ls, watch"},
		{"peer help lokc", `unknown command "lokc": did you mean lock`},
		{"peer dev --node 3", "unknown flag --node: did you mean --nodes"},
		{"peer dev -n 3", "unknown flag -n: did you mean --nodes"},
		{"peer --sokcet s status", "unknown flag --sokcet: did you mean --socket"},
		{"peer dev n1", `unknown command "n1"`},
		{"peer dev kill", "NODE is missing"},
		{"peer dev -- n1", "a command must come before --"},
		{"peer stats", `unknown command "stats": did you mean status`},
		{"peer lokc x -- true", `unknown command "lokc": did you mean lock`},
		{"peer kv gte k", `unknown command "gte": did you mean get`},
		{"peer -- status", "a command must come before --"},
		{"peer status --jsno", "unknown flag --jsno: did you mean --"},
		{"peer status --outptu json", "unknown flag --outptu: did you mean --output"},
		{"peer lock x --tyr -- true", "unknown flag --tyr: did you mean --try"},
		{"peer --tyr lock x -- true", "unknown flag --tyr: did you mean --try"},
		{"peer --try status", "unknown flag --try"},
		{"peer lock -x y -- true", "unknown flag -x"},
		{"peer kv put k -5", "an argument that begins with - comes after --"},
		{"peer status now", `unexpected argument: "now"`},
		{"peer kv get", "KEY is missing"},
		{"peer kv get a b", `unexpected argument: "b"`},
		{"peer kv put a", "VALUE is missing"},
		{"peer kv get -- a b", `unexpected argument: "b"`},
		{"peer lock", "NAME is missing"},
		{"peer lock x", "CMD is missing"},
		{"peer lock --", "NAME is missing"},
		{"peer lock -- true", "CMD is missing"}, // an empty $NAME must not lock "true" and run nothing
		{"peer lock x --", "CMD is missing"},
		{"peer lock x true", "CMD must come after --"},
		{"peer lock x ls", "CMD must come after --"},
		{"peer lock show", "NAME is missing"},
		{"peer lock ls x", `unexpected argument: "x"`},
		{"peer lock -- x true", "CMD must come after --"},
		{"peer lock x y -- true", `unexpected argument: "y"`},
		{"peer lock x --ttl -- true", "--ttl needs a value"},
		{"peer lock x --ttl", "--ttl needs a value"},
		{"peer lock --timeout --try x -- true", "--timeout needs a value: a value that begins with - is written --timeout=--try"},
		{"peer kv get k --socket -s", "--socket needs a value"},
	} {
		t.Run(tt.in, func(t *testing.T) {
			l, err := cmdline.Parse(peerLevel(), words(tt.in))
			if bad, ok := errors.AsType[*cmdline.UsageError](err); !ok || !strings.Contains(bad.Error(), tt.what) {
				t.Fatalf("got %+v, %v; want %q", l.Argv, err, tt.what)
			}
			app := command.App()
			app.ErrWriter = io.Discard
			if code := command.Run(t.Context(), app, words(tt.in)); code != 2 {
				t.Errorf("exit code is %d, want 2", code)
			}
		})
	}
	for _, in := range []string{"acme cluster stauts", "acme --bogus cluster status", "acme cluster status --bogus"} {
		if _, err := cmdline.Parse(acmeLevel(), words(in)); err == nil {
			t.Errorf("%s: no error", in)
		}
	}
}

// Commands should agree on which flags take values, since a flag may be written before its command. For each
// exception, testdata/habits.txt shows that both forms parse.
func TestFlagsAgree(t *testing.T) {
	exceptions := []string{"check", "prefix", "wait"}
	seen := map[string]bool{}
	var walk func(l cmdline.Level)
	walk = func(l cmdline.Level) {
		for _, f := range l.Flags {
			for _, n := range f.Names() {
				if takes, ok := seen[n]; ok && takes != cmdline.TakesValue(f) && !slices.Contains(exceptions, n) {
					t.Errorf("flag %s takes a value in one command and none in another", n)
				}
				seen[n] = cmdline.TakesValue(f)
			}
		}
		for _, c := range l.Commands {
			walk(cmdline.CommandLevel(c))
		}
	}
	walk(peerLevel())
	if len(seen) < 5 {
		t.Errorf("only %d flags were seen", len(seen))
	}
}

// For any input, Parse does not panic, preserves the arguments and their order, and gives the same result for the
// canonical form.
func FuzzParse(f *testing.F) {
	for _, s := range []string{
		"lock ls -- true", "lock -- ls -- true", "lock -- --odd --ttl 5s -- sh -c -- x", "kv put k -- -5", "-o json status",
		"--socket s kv get help", "lock x --try=false --timeout=-5s -- -- y", "events -f --after=", "kv -h", "-- status", "--version", "lock ls",
		"members --json", "-w json endpoint health --cluster", "lock list", "locks list -- x", "kv get -recurse a",
	} {
		f.Add(s, true)
		f.Add("cluster "+s, false)
	}
	peer, acme := peerLevel(), acmeLevel()
	f.Fuzz(func(t *testing.T, s string, plain bool) {
		root := acme
		if plain {
			root = peer
		}
		args := append([]string{root.Name}, strings.Split(s, " ")...)
		l, err := cmdline.Parse(root, args)
		if err != nil || l.Help {
			return
		}
		if l.Foreign {
			if !slices.Equal(l.Argv, args) {
				t.Fatalf("the library gets %q of %q", l.Argv, args)
			}
			return
		}
		if want := append(slices.Clone(l.Operands), l.Cmd...); !subsequence(want, args) {
			t.Fatalf("arguments %q are not in the order of %q", want, args)
		}
		if n := len(l.Cmd); n > 0 && !slices.Equal(l.Cmd, args[len(args)-n:]) {
			t.Fatalf("CMD %q is not the end of %q", l.Cmd, args)
		}
		canonical := slices.Clone(l.Argv)
		if above := l.Path[max(0, len(l.Path)-2)]; !strings.Contains(above.ArgsUsage, "-- ") { // lock ls -- x runs x
			canonical = append(canonical, "--")
		}
		canonical = append(canonical, l.Operands...)
		if l.Cmd != nil {
			canonical = append(append(canonical, "--"), l.Cmd...)
		}
		if len(l.Last().Commands) > 0 { // --version
			return
		}
		again, err := cmdline.Parse(root, canonical)
		if err != nil {
			t.Fatalf("%q became %q: %v", args, canonical, err)
		}
		if !slices.Equal(again.Argv, l.Argv) || !slices.Equal(again.Operands, l.Operands) || !slices.Equal(again.Cmd, l.Cmd) {
			t.Fatalf("%q became %q, then %q %q %q", args, canonical, again.Argv, again.Operands, again.Cmd)
		}
	})
}

// subsequence reports whether a is a subsequence of b.
func subsequence(a, b []string) bool {
	for _, w := range b {
		if len(a) > 0 && a[0] == w {
			a = a[1:]
		}
	}
	return len(a) == 0
}

// A typo never gets a destructive suggestion. Destructive commands are recognized by their help text.
func TestSuggestionsAreNotDestructive(t *testing.T) {
	for line, want := range map[string]string{
		"peer leaves": "", "peer rest": "", "peer leave --forse": "", "peer reset --eras": "", "peer join --give-up-dat": "",
	} {
		_, err := cmdline.Parse(peerLevel(), words(line))
		if _, why, _ := strings.Cut(err.Error(), ": "); why != want {
			t.Errorf("%s: %v", line, err)
		}
	}
	destroys, found := regexp.MustCompile(`^(delete|remove|drop|reset|replace|restore|erase|forget)\b`), 0
	var visit func(line string, commands []*cli.Command)
	visit = func(line string, commands []*cli.Command) {
		for _, c := range commands {
			visit(line+" "+c.Name, c.Subcommands)
			if !destroys.MatchString(c.Usage) {
				continue
			}
			found++
			if _, err := cmdline.Parse(peerLevel(), words(line+" "+c.Name+"x")); err != nil && strings.HasSuffix(err.Error(), " "+c.Name+"?") {
				t.Errorf("%s: %v; add it to destructiveCommands", line, err)
			}
		}
	}
	visit("peer", peerLevel().Commands)
	if found < 10 {
		t.Errorf("only %d commands destroy something", found)
	}
}

func TestHelpHasGroups(t *testing.T) {
	var help strings.Builder
	cmdline.ShowHelp(&help, []cmdline.Level{peerLevel()})
	for part := range strings.SplitSeq(help.String(), "\n\n") {
		if n := strings.Count(part, "\n   "); n > 8 || strings.HasPrefix(part, "commands:") {
			t.Errorf("%d commands stand under no heading, or under one:\n%s", n, part)
		}
	}
}
