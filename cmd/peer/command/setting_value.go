package command

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"regexp"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	jsonvalues "github.com/quorate/quorate/internal/values"
	"github.com/quorate/quorate/recipes"
)

// settingValue reads VALUE, stdin or --file.
func (c *call) settingValue() (json.RawMessage, error) {
	given, from := len(c.line.Operands) > 1, io.Reader(nil)
	switch {
	case c.flags.IsSet("file") && given:
		return nil, c.usage("both VALUE and --file are given", "give only one of them")
	case c.flags.IsSet("file"):
		f, err := c.openInput(c.path("file"))
		if err != nil {
			return nil, c.unlessInterrupted(failure(codeError, "the value cannot be read", err.Error(),
				"name a file that this user can read"))
		}
		defer f.Close()
		from = f
	case !given:
		return nil, c.usage("VALUE is missing", "give VALUE, or - to read the value from stdin, or --file FILE")
	case c.arg(1) == "-":
		from = c.stdin()
	default:
		if _, ok := namedFile(c.arg(1)); ok && !c.flags.Bool("text") {
			c.logf("warning: the value is the text %s, not that file's content; to store the file, use --file", quote(c.arg(1)))
		}
		return jsonOf([]byte(c.arg(1)), "", c.flags.Bool("text"))
	}
	b, err := io.ReadAll(io.LimitReader(from, maxValue+1))
	if err != nil {
		return nil, c.unlessInterrupted(failure(codeError, "the value cannot be read", err.Error(),
			"name a file, or pipe the value to this command"))
	}
	return jsonOf(b, c.flags.String("file"), c.flags.Bool("text"))
}

// jsonOf converts the user's value b to JSON. file names the file that b came from, if any, and
// text is the flag --text. Without --text, a value that looks like broken JSON or like YAML is an
// error. Such a value would be stored as a string, which the programs that read the setting could
// not use.
func jsonOf(b []byte, file string, text bool) (json.RawMessage, error) {
	bare := bytes.TrimSpace(bytes.TrimPrefix(b, []byte("\uFEFF"))) // editors on Windows write a byte order mark
	var v any
	err := json.Unmarshal(bare, &v)
	switch {
	case len(b) == 0 || (len(bare) == 0 && !text):
		return nil, failure(codeError, "the value is empty",
			"an unset variable or a failed command may be the cause",
			`for an empty text, give '""' without --text`)
	case !utf8.Valid(b):
		return nil, failure(codeError, "the value is not UTF-8", "settings are JSON, which allows only UTF-8", "convert it with iconv, or set it as base64")
	case !text && (bare[0] == '{' || bare[0] == '[') && jsonvalues.Depth(bare) > jsonvalues.MaxDepth:
		return nil, jsonvalues.CheckDepth(bare, recipes.ErrValue)
	case err == nil && !text:
		return bare, nil
	case !text && (bare[0] == '{' || bare[0] == '['):
		return nil, failure(codeError, "the value begins like JSON, but is not valid JSON", err.Error(), "fix it, or add --text if it is meant to be text")
	case !text:
		if what, do := guessMistake(string(bare), file); what != "" {
			return nil, failure(codeError, "the value "+what,
				"it would be stored as text, and a program that expects another type could not use it",
				do+", or add --text if it is meant to be text")
		}
	}
	if b, err = json.Marshal(string(b)); err != nil {
		panic(fmt.Sprintf("encode a string: %v", err)) // cannot fail
	}
	return b, nil
}

// foreignLiterals maps literals of other languages to their spelling in JSON.
var foreignLiterals = map[string]string{
	"True":      "true",
	"TRUE":      "true",
	"False":     "false",
	"FALSE":     "false",
	"None":      "null",
	"Null":      "null",
	"NULL":      "null",
	"undefined": "null",
}

var (
	leadingComment = regexp.MustCompile(`^\s*(?://[^\n]*|#[^\n]*|/\*(?s:.*?)\*/)`)
	// likeJSON matches the start of a JSON object or list, but not of other formats, such as
	// "[printSection]" or "{ email".
	likeJSON = regexp.MustCompile(`^(?:\{\s*["}]|\[\s*[\[{"\]])`)
	fraction = regexp.MustCompile(`^-?(?:\.[0-9]+|[0-9]+\.)$`)
	plainKey = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_.-]*$`)
)

// guessMistake is called for a text s that is not JSON. It guesses what the user meant, and says how to fix s. The
// results are empty for plain text, such as a sentence, a name, an address or a program's configuration.
func guessMistake(s, file string) (what, do string) {
	if v, ok := foreignLiterals[s]; ok {
		return "is " + quote(s) + ", which JSON does not know", "write " + v
	}
	if fraction.MatchString(s) || s == "NaN" {
		return "is not a number in JSON", "write it with digits on both sides of the point"
	}
	rest := s
	for at := leadingComment.FindStringIndex(rest); at != nil; at = leadingComment.FindStringIndex(rest) {
		rest = rest[at[1]:]
	}
	rest = strings.TrimSpace(rest)
	if len(rest) < len(s) && (likeJSON.MatchString(rest) || (json.Valid([]byte(rest)) && rest[0] != '"')) {
		return "is JSON with a comment", "take the comments out"
	}
	if inner := strings.Trim(s, "'"); len(inner) < len(s) && likeJSON.MatchString(inner) {
		return "is JSON in quotes", "take the outer quotes away"
	}
	ext := strings.ToLower(filepath.Ext(file))
	if ext == ".json" {
		return "comes from " + file + ", and is not JSON", "fix it"
	}
	if isYAML(s, ext == ".yaml" || ext == ".yml") {
		return "is YAML", "turn it into JSON"
	}
	return "", ""
}

// isYAML reports whether s was probably meant as YAML. Nearly every text is valid YAML, so s must
// have several keys, or a value that is not a string. If named is true, the file has a YAML
// extension; then any mapping or list counts.
func isYAML(s string, named bool) bool {
	d := yaml.NewDecoder(strings.NewReader(s))
	var doc, more yaml.Node
	if d.Decode(&doc) != nil || !errors.Is(d.Decode(&more), io.EOF) || len(doc.Content) != 1 {
		return false // several documents mean a text with front matter, such as Markdown
	}
	top := doc.Content[0]
	if top.Kind != yaml.MappingNode && top.Kind != yaml.SequenceNode {
		return false
	}
	if named {
		return true
	}
	values := top.Content
	if top.Kind == yaml.MappingNode {
		values = nil
		for i, n := range top.Content {
			if i%2 == 1 {
				values = append(values, n)
			} else if !plainKey.MatchString(n.Value) {
				return false // "Dear all: …"
			}
		}
		if len(values) > 1 {
			return true
		}
	}
	for _, v := range values {
		if v.Kind != yaml.ScalarNode || v.Tag != "!!str" {
			return true
		}
	}
	return false
}
