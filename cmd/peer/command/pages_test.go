package command

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/quorate/quorate/cmd/peer/internal/cmdline"
)

var update = flag.Bool("update", false, "rewrite the pages that are made from this package")

const docs = "../../../docs"

// TestPages checks that the configuration and command references match the source:
//
//	go test -run TestPages ./cmd/peer/command -update
func TestPages(t *testing.T) {
	for name, text := range map[string]string{"configuration.md": configurationPage(), "commands.md": commandsPage()} {
		path := filepath.Join(docs, name)
		if *update {
			if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
				t.Fatal(err)
			}
			continue
		}
		if got, err := os.ReadFile(path); err != nil || string(got) != text {
			t.Errorf("%s differs from the source (%v); run `go test -run TestPages ./cmd/peer/command -update`", path, err)
		}
	}
}

func configurationPage() string {
	var b strings.Builder
	b.WriteString("# Configuration reference\n\n" +
		"These keys configure `peer run`. Set each in the file (`" + defaultConfig + "`, or `--config FILE`), in the environment,\n" +
		"or as a flag. Flags override the environment, which overrides the file. `peer config show --origin` prints the effective\n" +
		"values and their sources.\n\n" +
		"In a path, `~` is the home directory. Shell variables are not expanded: a new node rejects a value that contains one,\n" +
		"and a node with data logs a warning.\n\n" +
		"A program that embeds a node uses `node.Config` instead. Its fields differ from these keys: for example, `secret_file`\n" +
		"is `Secret`, `heal: false` is `NoHeal`, and `dns` has no field. See `go doc quorate/node Config`.\n")
	b.WriteString(`
This page is generated from the source.

| key | environment | flag | description | example |
|---|---|---|---|---|
`)
	for _, k := range configKeys {
		fmt.Fprintf(&b, "| `%s` | `%s` | `--%s` | %s | `%s` |\n", k.path, k.env(), k.flag(), cell(k.usage), cell(k.sample))
	}
	return b.String()
}

func cell(text string) string { return strings.NewReplacer("|", `\|`, "<", "&lt;").Replace(text) }

func commandsPage() string {
	var b strings.Builder
	b.WriteString(`# Command reference

The output of --help (or -h) for each peer command. This page is generated from the source.
It gives these common flags only by name:

`)
	for _, f := range commonFlags {
		fmt.Fprintf(&b, "- `%s`: %s\n", f[0], f[1])
	}
	top := []cmdline.Level{cmdline.AppLevel(App())}
	writeHelp(&b, top)
	writeCommands(&b, top)
	return b.String()
}

func writeCommands(b *strings.Builder, path []cmdline.Level) {
	for _, c := range path[len(path)-1].Commands {
		if c.Hidden {
			continue
		}
		next := append(path[:len(path):len(path)], cmdline.CommandLevel(c))
		if len(path) == 1 || len(c.Subcommands) == 0 {
			fmt.Fprintf(b, "\n%s %s\n", strings.Repeat("#", len(path)+1), cmdline.PathName(next))
			writeHelp(b, next)
		}
		writeCommands(b, next)
	}
}

func writeHelp(b *strings.Builder, path []cmdline.Level) {
	var help bytes.Buffer
	cmdline.ShowHelp(&help, path)
	text := strings.TrimSuffix(flagLines("--help, -h", "show help").ReplaceAllString(help.String(), ""), "flags:\n")
	var common []string
	for _, f := range commonFlags {
		if lines := flagLines(f[0], f[1]); lines.MatchString(text) {
			text, common = lines.ReplaceAllString(text, ""), append(common, strings.Fields(f[0])[0])
		}
	}
	if withoutKeys := configFlagLines.ReplaceAllString(text, ""); strings.Contains(text, "   --cluster NAME ") && cmdline.PathName(path) != "peer run" {
		text, common = withoutKeys, append(common, "and the configuration's flags, as for peer run")
	}
	if len(common) > 0 {
		text += "   " + strings.Join(common, ", ")
	}
	fmt.Fprintf(b, "\n```text\n%s\n```\n", strings.TrimSpace(text))
}

var commonFlags = [][2]string{
	{"--output FORMAT, -o FORMAT", `print as FORMAT: table, json, yaml (default: "table")`},
	{"--timeout D", "give up after D (default: 10s)"},
	{"--socket PATH", `the node's control socket is PATH (default: "/run/peer/peer.sock") [$PEER_SOCKET]`},
}

// configFlagLines matches the help of each flag that sets a key of the configuration.
var configFlagLines = func() *regexp.Regexp {
	var flags []string
	for _, k := range configKeys {
		flags = append(flags, k.flag())
	}
	return regexp.MustCompile(`(?m)^   --(` + strings.Join(flags, "|") + `) .*\n( {10}.*\n)*`)
}()

// flagLines matches the help of a flag, however it is wrapped.
func flagLines(names, usage string) *regexp.Regexp {
	return regexp.MustCompile(`(?m)^   ` + strings.ReplaceAll(regexp.QuoteMeta(names+" "+usage), " ", `\s+`) + `\n`)
}

func TestHelpWidth(t *testing.T) {
	for line := range strings.SplitSeq(commandsPage(), "\n") {
		if len([]rune(line)) > 100 {
			t.Errorf("longer than 100 columns: %s", line)
		}
	}
}
