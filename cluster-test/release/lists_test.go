package release

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The tests of the root module hold the pages that these lists are read from to the source.

var (
	helpText   = regexp.MustCompile("(?s)```text\n(peer.*?) - .*?```")
	helpList   = regexp.MustCompile(`(?m)^([a-z][a-z ]*):\n((?: .*\n)+)`)
	helpEntry  = regexp.MustCompile(`(?m)^   (\S+(?: \S+)*)`) // up to its description
	flagName   = regexp.MustCompile(`(?:^|, )(--?[a-z][a-z0-9.-]*|and the configuration's flags)`)
	commonFlag = regexp.MustCompile("(?m)^- `(--.*?)`: ")
	variable   = regexp.MustCompile(`\bPEER_[A-Z_]+`)
	configRow  = regexp.MustCompile("(?m)^\\| `(.+?)` \\| `(.+?)` \\| `(.+?)` \\|")
	problemRow = regexp.MustCompile("(?m)^\\| `(.+?)` \\|")
)

// listCommands lists the commands of peer, their flags, and the environment variables that their help names.
func listCommands(t *testing.T, tree string) (list []string) {
	page := readFile(t, tree, "docs/commands.md")
	// A command's help gives only the long name of a common flag.
	common := map[string][]string{}
	for _, entry := range captures(commonFlag, page) {
		names := captures(flagName, entry)
		common[names[0]] = names
	}
	for _, help := range helpText.FindAllStringSubmatch(page, -1) {
		for _, section := range helpList.FindAllStringSubmatch(help[0], -1) {
			for _, name := range namesInSection(section[1], section[2], common) {
				list = append(list, help[1]+" "+name)
			}
		}
	}
	return append(list, variable.FindAllString(page, -1)...)
}

// namesInSection returns the flags or the subcommands under one heading of a command's help.
func namesInSection(heading, text string, common map[string][]string) (names []string) {
	switch heading {
	case "examples":
		return nil
	case "flags":
		for _, entry := range captures(helpEntry, text) {
			for _, flag := range captures(flagName, entry) {
				names = append(names, flag)
				if slices.Contains(strings.Split(entry, ", "), flag) { // it has no argument here
					names = append(names, common[flag]...)
				}
			}
		}
		return names
	}
	return captures(helpEntry, text)
}

// listConfiguration lists the keys of the configuration, with their variables and flags.
func listConfiguration(t *testing.T, tree string) (list []string) {
	for _, row := range configRow.FindAllStringSubmatch(readFile(t, tree, "docs/configuration.md"), -1) {
		list = append(list, row[1:]...)
	}
	return list
}

func listProblems(t *testing.T, tree string) []string {
	return captures(problemRow, readFile(t, tree, "docs/problems.md"))
}

// printOpenAPI is a program, since the document is completed at run time.
const printOpenAPI = `package main

import (
	"encoding/json"
	"log"
	"os"

	"github.com/quorate/quorate/node/internal/api/openapi"
)

func main() {
	doc, err := openapi.Document()
	if err == nil {
		err = json.NewEncoder(os.Stdout).Encode(doc)
	}
	if err != nil {
		log.Fatal(err)
	}
}
`

// listOpenAPI lists the routes of the OpenAPI document, with their parameters, responses and fields.
func listOpenAPI(t *testing.T, tree string) []string {
	dir := t.TempDir()
	program, overlay := filepath.Join(dir, "main.go"), filepath.Join(dir, "overlay.json")
	writeFile(t, program, printOpenAPI)
	writeFile(t, overlay, fmt.Sprintf(`{"Replace": {%q: %q}}`, filepath.Join(tree, "node", "printopenapi", "main.go"), program))
	// With -trimpath the build cache serves the release, although it is extracted to another directory each time.
	cmd := exec.CommandContext(t.Context(), "go", "run", "-trimpath", "-overlay", overlay, "./node/printopenapi")
	var stderr bytes.Buffer
	cmd.Dir, cmd.Env, cmd.Stderr = tree, append(os.Environ(), "GOWORK=off"), &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("print the OpenAPI document of %s: %v: %s", tree, err, &stderr)
	}
	var w openAPIWalker
	if err := json.Unmarshal(out, &w.document); err != nil {
		t.Fatal(err)
	}
	for path, item := range w.document["paths"].(object) {
		w.walk(path, item)
	}
	// A stream's lines have schemas to which only descriptions refer.
	w.walkNamed("schema", w.document["components"].(object)["schemas"])
	return w.list
}

type object = map[string]any

// An openAPIWalker flattens a document into one line for each thing that a client can rely on. It follows references,
// so a schema may move into the components.
type openAPIWalker struct {
	document object
	list     []string
}

func (w *openAPIWalker) walk(at string, value any) {
	o, ok := value.(object)
	if !ok {
		return
	}
	if ref, ok := o["$ref"].(string); ok {
		w.walk(at, w.resolve(ref))
		return
	}
	w.list = append(w.list, at)
	for key, child := range o {
		switch key {
		case "type", "operationId":
			w.list = append(w.list, fmt.Sprintf("%s, %s %v", at, key, child))
		case "enum":
			for _, constant := range child.([]any) {
				w.list = append(w.list, fmt.Sprintf("%s, value %v", at, constant))
			}
		case "allOf", "anyOf", "oneOf":
			for _, schema := range child.([]any) {
				w.walk(at, schema)
			}
		case "parameters":
			for _, parameter := range child.([]any) {
				p := parameter.(object)
				if ref, ok := p["$ref"].(string); ok {
					p = w.resolve(ref)
				}
				w.walk(fmt.Sprintf("%s %v %v", at, p["in"], p["name"]), p)
			}
		case "properties", "responses", "content", "headers":
			w.walkNamed(at, child)
		case "schema":
			w.walk(at, child)
		default:
			w.walk(at+" "+key, child)
		}
	}
}

// walkNamed walks an object whose keys are names, which may equal keywords such as "type".
func (w *openAPIWalker) walkNamed(at string, children any) {
	for name, child := range children.(object) {
		w.walk(at+" "+name, child)
	}
}

func (w *openAPIWalker) resolve(ref string) object {
	o := w.document
	for key := range strings.SplitSeq(strings.TrimPrefix(ref, "#/"), "/") {
		o = o[key].(object)
	}
	return o
}

// captures returns the first group of each match.
func captures(pattern *regexp.Regexp, text string) (all []string) {
	for _, match := range pattern.FindAllStringSubmatch(text, -1) {
		all = append(all, match[1])
	}
	return all
}
