package command

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/quorate/quorate/cmd/peer/internal/cmdline"
	"github.com/quorate/quorate/internal/problem"
)

// readFile reads the keys of a configuration file into s. An unknown or repeated key is an error:
// otherwise a misspelt key would be noticed only when the cluster needs it.
func (s *settings) readFile(file string, text []byte) error {
	text, err := inUTF8(file, text)
	if err != nil {
		return err
	}
	r := fileReader{s: s, file: file, lines: map[string]int{}}
	d := yaml.NewDecoder(bytes.NewReader(text))
	for first := true; ; first = false {
		var doc yaml.Node
		switch err := d.Decode(&doc); {
		case err == io.EOF:
			return nil
		case err != nil:
			if known := slip(file, text); known != nil {
				return known
			}
			return mend(file+" is not YAML", strings.TrimPrefix(err.Error(), "yaml: "), "correct it, and check the file with "+checkOf(file))
		case !first:
			return mend(r.at(&doc)+": a second document begins here", "the file must have a single YAML document", "remove the line of dashes")
		case len(doc.Content) == 1 && doc.Content[0].Kind == yaml.ScalarNode && slip(file, text) != nil:
			return slip(file, text)
		case len(doc.Content) == 1:
			if err := r.group("", doc.Content[0]); err != nil {
				return err
			}
		}
	}
}

// checkOf is the command that checks a configuration file.
func checkOf(file string) string {
	if file == defaultConfig {
		return "peer config check"
	}
	return "peer config check --config " + problem.Word(file)
}

type fileReader struct {
	s     *settings
	file  string
	lines map[string]int // where each key is, by its path
}

func (r fileReader) at(n *yaml.Node) string { return fmt.Sprintf("%s:%d", r.file, n.Line) }

// group reads the YAML mapping n. prefix is "" at the top level of the file, and for example
// "timing." in a nested mapping.
func (r fileReader) group(prefix string, n *yaml.Node) error {
	name := strings.TrimSuffix(prefix, ".")
	if n.Kind != yaml.MappingNode {
		if name == "" {
			return mend(r.at(n)+": there are no keys here", "the file must consist of lines of the form key: value", "write it as in cluster: acme")
		}
		return mend(fmt.Sprintf("%s: %s has the wrong shape", r.at(n), name), "it takes the keys "+strings.Join(names(prefix), ", "), fmt.Sprintf("write it as in %s: {%s: …}", name, names(prefix)[0]))
	}
	for i := 0; i+1 < len(n.Content); i += 2 {
		word, value := n.Content[i], n.Content[i+1]
		if before := r.lines[prefix+word.Value]; before > 0 {
			return mend(fmt.Sprintf("%s: the key %s is there twice", r.at(word), shown(prefix+word.Value)), fmt.Sprintf("it was set in line %d already", before), "remove one of the two")
		}
		r.lines[prefix+word.Value] = word.Line
		if err := r.key(prefix, word, value); err != nil {
			return err
		}
	}
	return nil
}

func (r fileReader) key(prefix string, word, value *yaml.Node) error {
	path := prefix + word.Value
	i := slices.IndexFunc(keys, func(k key) bool { return k.path == path }) // also finds files.space, as messages spell it
	if word.Kind != yaml.ScalarNode || i < 0 && !slices.Contains(names(prefix), word.Value) {
		return r.unknown(prefix, word)
	}
	if i < 0 {
		return r.group(path+".", value)
	}
	k, origin := keys[i], r.at(word)
	switch {
	case value.Kind == yaml.AliasNode:
		return k.fault(origin, "is an alias", "YAML aliases are not supported")
	case value.Kind == yaml.ScalarNode && (value.Tag == "!!null" || value.Value == ""):
		return k.fault(origin, "has no value", "leave the key out if you do not want to set it")
	case k.path == "apps":
		return k.setApps(r.s, origin, value, r.at)
	case value.Kind == yaml.ScalarNode && !k.isList():
		return k.set(r.s, origin, []string{value.Value})
	case value.Kind != yaml.SequenceNode || !k.isList():
		kind := "one value"
		if k.isList() {
			kind = "a list"
		}
		return k.fault(origin, "has the wrong shape", "it takes "+kind)
	}
	items := make([]string, len(value.Content))
	for i, item := range value.Content {
		if item.Kind != yaml.ScalarNode || item.Tag == "!!null" {
			return k.fault(r.at(item), "has the wrong shape", "it takes a list of single values; what begins with [ needs quotes")
		}
		items[i] = item.Value
	}
	return k.set(r.s, origin, items)
}

func (r fileReader) unknown(prefix string, word *yaml.Node) error {
	near := names(prefix)
	for _, k := range keys {
		if prefix == "" && strings.Contains(k.path, ".") {
			near = append(near, k.path)
		}
	}
	why := "the nearest is " + cmdline.Nearest(word.Value, near)
	if text, ok := notKeys[prefix+word.Value]; ok {
		why = text
	}
	return mend(fmt.Sprintf("%s: unknown key %s", r.at(word), shown(prefix+word.Value)), why, "correct or remove it, and look at it with "+checkOf(r.file))
}

// names returns the names of the keys directly below prefix, as they are written in the file.
func names(prefix string) []string {
	var out []string
	for _, k := range keys {
		rest, ok := strings.CutPrefix(k.path, prefix)
		name, _, _ := strings.Cut(rest, ".")
		if ok && !slices.Contains(out, name) {
			out = append(out, name)
		}
	}
	return out
}
