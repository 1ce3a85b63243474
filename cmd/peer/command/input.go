package command

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"iter"
	"os"
	"os/user"
	"path/filepath"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/text"
	"github.com/quorate/quorate/internal/values"
	"github.com/quorate/quorate/recipes"
)

// trimInput returns a value without the white space and quotes around it. Docker's --env-file keeps
// them, and pasted text often has them.
func trimInput(text string) string {
	for {
		prev := text
		text = strings.TrimSpace(text)
		for _, pair := range []string{`""`, `''`, "“”", "‘’", "„“", "«»", "``"} {
			marks := []rune(pair)
			if rest, ok := strings.CutPrefix(text, string(marks[0])); ok {
				if rest, ok = strings.CutSuffix(rest, string(marks[1])); ok {
					text = rest
				}
			}
		}
		if text == prev {
			return text
		}
	}
}

// unexpanded matches shell syntax that no shell has expanded, such as $HOME in a configuration value.
var unexpanded = regexp.MustCompile(`\$[A-Z_][A-Z0-9_]*|\$[({][^)}]*[)}]?|\\[ '"()&$]`)

// expandPath converts text, which no shell has expanded, to the path that the user meant. It expands ~
// to a home directory, and removes a URL scheme.
func expandPath(text string) (string, error) {
	path := text
	for prev := ""; path != prev; {
		prev = path
		for _, scheme := range []string{"unix://", "file://", "unix:"} {
			path = strings.TrimPrefix(trimInput(path), scheme)
		}
	}
	if !strings.HasPrefix(path, "~") {
		return path, nil
	}
	name, rest, _ := strings.Cut(path[1:], "/")
	home, err := homeOf(name)
	if err != nil {
		return path, err
	}
	return filepath.Join(home, rest), nil
}

// homeOf is the home directory of a user, or of the current user if name is empty.
func homeOf(name string) (string, error) {
	if home := os.Getenv("HOME"); name == "" && filepath.IsAbs(home) {
		return home, nil
	}
	u, err := user.Current()
	if name != "" {
		u, err = user.Lookup(name)
	}
	if err != nil {
		return "", fmt.Errorf("~%s is not a home directory: %w", name, err)
	}
	return u.HomeDir, nil
}

// expandPathArg is like expandPath, for a path on the command line. But if a file named exactly text
// exists, expandPathArg returns text unchanged.
func expandPathArg(text string) string {
	if _, err := os.Lstat(text); err == nil {
		return text
	}
	if path, err := expandPath(text); err == nil {
		return path
	}
	return text
}

// maxWarnings is the maximum number of warnings about values in one command. A log file may cause thousands.
const maxWarnings = 3

// valueHelp describes VALUE, for the help of the commands that use a valueParser.
const valueHelp = "VALUE is JSON, and keeps its bytes. Anything else is stored as a string, with a warning\n" +
	"if it looks like a mistake. If VALUE is -, each line of stdin is one value. Empty lines\n" +
	"between lines of JSON are skipped. An indented JSON document on stdin is refused."

func textFlag() cli.Flag {
	return &cli.BoolFlag{Name: "text", Usage: "store VALUE, or each line, as a string, even if it is or looks like JSON", DisableDefaultText: true}
}

// A valueParser converts the user's VALUE into the values of items or messages.
type valueParser struct {
	noun   string // "item" or "message"
	text   bool   // the flag --text
	logf   func(format string, args ...any)
	warned int
	ctx    context.Context // interrupts the reads of lines; may be nil
}

// valueParser returns the parser for VALUE. The command must have textFlag.
func (c *call) valueParser(noun string) *valueParser {
	return &valueParser{noun: noun, text: c.flags.Bool("text"), logf: c.logf, ctx: c.ctx}
}

// parse converts a text to a value. It refuses text that is not UTF-8. JSON encoding would replace the
// invalid bytes, and so corrupt a file name, for example.
func (p *valueParser) parse(word string) (json.RawMessage, error) {
	if !utf8.ValidString(word) {
		return nil, failure(codeError, "the "+p.noun+" "+quote(word[:min(len(word), 100)])+" is not UTF-8",
			p.noun+"s are JSON, which allows only UTF-8",
			"convert it with iconv, or send it as base64")
	}
	if p.text {
		return values.Encode(word)
	}
	bare := []byte(strings.TrimPrefix(word, "\ufeff"))
	if begin := bytes.TrimSpace(bare); len(begin) > 0 && (begin[0] == '[' || begin[0] == '{') {
		if err := values.CheckDepth(bare, recipes.ErrValue); err != nil { // package json would mistake very deeply nested JSON for text
			return nil, err
		}
	}
	if json.Valid(bare) {
		return bare, nil
	}
	if p.warned < maxWarnings {
		what, do := diagnoseNonJSON(word)
		if path, ok := namedFile(word); ok {
			what, do = "names a file", "give \"$(cat "+problem.ShellQuote(path)+")\" for its content"
		}
		if what != "" {
			p.warned++
			p.logf("warning: the %s %.60q %s, and is stored as a string; %s, or add --text if it is meant to be text", p.noun, word, what, do)
		}
	}
	return values.Encode(word)
}

// diagnoseNonJSON is called for a text that is not JSON. It says what the text was probably meant to be, and how to fix
// it. Log lines often begin with "[", so that alone is no sign.
func diagnoseNonJSON(s string) (what, do string) {
	s = strings.TrimSpace(s)
	if s == "" {
		return "", ""
	}
	endsLikeList := strings.HasSuffix(s, "]") && strings.Contains(s, ",")
	likeList := s[0] == '[' && (s == "[" || likeJSON.MatchString(s) || endsLikeList)
	if s[0] == '{' || likeList {
		return "begins like JSON, but is not valid JSON", "fix it"
	}
	return guessMistake(s, "")
}

// parseArg converts VALUE itself.
func (p *valueParser) parseArg(word string) (json.RawMessage, error) {
	if !p.text && strings.TrimSpace(word) == "" {
		p.logf("warning: the %s is empty; an unset variable or a failed command may be the cause; add --text if it is meant to be empty", p.noun)
	}
	return p.parse(word)
}

// parseLines yields a value for each line of r, as soon as that line is read. Until the first line of plain text, it
// holds back empty lines, and a line that may begin an indented JSON document. After that the input counts as text,
// such as a log, and an indented document in it is not an error.
//
// The last pair may have an error. It wraps bufio.ErrTooLong for a line that is too long.
func (p *valueParser) parseLines(r io.Reader) iter.Seq2[json.RawMessage, error] {
	if p.ctx != nil {
		r = newInterruptibleReader(p.ctx, r)
	}
	return func(yield func(json.RawMessage, error) bool) {
		var pending []string
		docStart := "" // the pending line that may begin a document
		sawText, sawJSON := p.text, false
		flush := func() bool {
			for _, line := range pending {
				if v, err := p.parse(line); !yield(v, err) || err != nil {
					return false
				}
			}
			pending, docStart = pending[:0], ""
			return true
		}
		in := bufio.NewScanner(r)
		in.Buffer(nil, maxValue)
		n := 1
		for ; in.Scan(); n++ {
			line := in.Text()
			if n == 1 {
				line = strings.TrimPrefix(line, "\ufeff") // editors on Windows write a byte order mark
			}
			pending = append(pending, line)
			switch {
			case sawText:
			case strings.TrimSpace(line) == "":
				continue
			case docStart != "" && (json.Valid([]byte(docStart+"\n"+line)) || beginsDocument(docStart+"\n"+line)):
				yield(nil, p.indentedError(n))
				return
			case docStart == "" && json.Valid([]byte(line)):
				pending, sawJSON = pending[len(pending)-1:], true
			case docStart == "" && beginsDocument(line):
				docStart = line
				continue
			default:
				sawText = true
			}
			if !flush() {
				return
			}
		}
		switch err := in.Err(); {
		case err != nil:
			yield(nil, &lineError{n, err})
		case docStart != "" || !sawJSON:
			if len(pending) > 0 && docStart == "" {
				p.logf("warning: stdin has only empty lines; a failed command may be the cause; add --text if they are meant")
			}
			flush()
		}
	}
}

// A lineError says why a line of stdin was not read.
type lineError struct {
	line int // from 1
	err  error
}

func (e *lineError) Error() string { return fmt.Sprintf("read line %d of stdin: %v", e.line, e.err) }
func (e *lineError) Unwrap() error { return e.err }

// beginsDocument reports whether s is the beginning of a JSON object or list that continues on the next
// line.
func beginsDocument(s string) bool {
	s = strings.TrimSpace(s)
	if s == "" || (s[0] != '{' && s[0] != '[') {
		return false
	}
	var v json.RawMessage
	return errors.Is(json.NewDecoder(strings.NewReader(s+"\n")).Decode(&v), io.ErrUnexpectedEOF)
}

func (p *valueParser) indentedError(line int) error {
	return failure(codeError, fmt.Sprintf("stdin has a JSON document of several lines, at line %d", line),
		"each line is one "+p.noun+", so its pieces would be stored as strings",
		`put each document on one line with jq -c . FILE, or give one document as VALUE with "$(cat FILE)"; add --text if the lines are meant to be text`)
}

func exactFlag() cli.Flag {
	return &cli.BoolFlag{Name: "exact", Usage: "add no line break to the value on stdin, for example to verify a signature", DisableDefaultText: true}
}

// stdinOf returns CMD's input for a value. The command must have exactFlag. A shell's read fails on a line without a
// newline, so stdinOf appends one unless --exact is set.
func (c *call) stdinOf(value json.RawMessage) io.Reader {
	value = c.unquoted(value)
	if c.flags.Bool("exact") || bytes.HasSuffix(value, []byte("\n")) {
		return bytes.NewReader(value)
	}
	return strings.NewReader(string(value) + "\n")
}

// durationFlag is a duration flag that accepts the same syntax as the configuration file.
// cli.DurationFlag accepts neither days nor spaces.
type durationFlag struct{ *cli.DurationFlag }

// wrapDurationFlags replaces each cli.DurationFlag in flags with a durationFlag.
func wrapDurationFlags(flags []cli.Flag) []cli.Flag {
	for i, f := range flags {
		if f, is := f.(*cli.DurationFlag); is {
			flags[i] = durationFlag{f}
		}
	}
	return flags
}

func (f durationFlag) Apply(set *flag.FlagSet) error {
	if err := f.DurationFlag.Apply(set); err != nil {
		return err
	}
	for _, name := range f.Names() {
		given := set.Lookup(name)
		given.Value = durationValue{given.Value}
	}
	return nil
}

// durationValue converts a duration to the syntax that cli.DurationFlag accepts.
type durationValue struct{ flag.Value }

func (v durationValue) Set(s string) error {
	d, err := text.ParseDuration(s)
	if err != nil {
		return err
	}
	return v.Value.Set(d.String())
}

// A byteSize is a number of bytes in the configuration; -1 stands for the value "none".
type byteSize int64

// set reads a size such as 20GiB, 1.5 GB, 40MiB/s or none. A bare number is refused, since its unit is unclear.
func (b *byteSize) set(s string) bool {
	s = strings.ToLower(s)
	if s == "none" {
		*b = -1
		return true
	}
	n, ok := text.ParseSize(strings.TrimSuffix(s, "/s"))
	if !ok || n > 1<<60 || !strings.ContainsAny(s, "bkmgt") {
		return false
	}
	*b = byteSize(n)
	return true
}

// String formats the size so that set can parse it. It returns "" for 0.
func (b byteSize) String() string {
	switch {
	case b == 0:
		return ""
	case b < 0:
		return "none"
	}
	return text.ExactSize(int64(b))
}

// warnOfWildcard warns if a name or key looks like a pattern. Names may have any bytes, so the command continues. hint
// tells the user how to select several.
func (c *call) warnOfWildcard(name, hint string) {
	if w := text.FindWildcard(name); w != "" {
		c.logf("%s is not a wildcard here, so %s is taken literally; %s", quote(w), quote(name), hint)
	}
}

const prefixHint = "to select several keys, use kv ls PREFIX or --prefix"

// namedFile returns the file that a value such as @FILE names, if it exists. curl and consul would read it.
func namedFile(value string) (path string, ok bool) {
	if path, ok = strings.CutPrefix(value, "@"); !ok {
		return "", false
	}
	info, err := os.Stat(path)
	return path, err == nil && !info.IsDir()
}
