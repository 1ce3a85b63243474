package etcdconf

import (
	"errors"
	"regexp"
	"strings"
)

// unsetMark encloses a part of a value that could not be expanded. Such a value is refused only if it is needed.
const unsetMark = "\x00"

func unset(name string) string { return unsetMark + name + unsetMark }

// known refuses a value with a part that could not be expanded.
func (s Setting) known() error {
	_, rest, found := strings.Cut(s.Value, unsetMark)
	name, _, _ := strings.Cut(rest, unsetMark)
	switch {
	case !found:
		return nil
	case assignment.MatchString(name + "="):
		return refuse(s.Where+": "+s.Name+" has the variable "+name+" in it", "neither the file nor the environment sets it", "give its value: "+name+"=… peer config from-etcd FILE")
	}
	return refuse(s.Where+": "+s.Name+" has "+shown(name)+" in it", "nothing is run, so its value is not known", "put the value there, in a copy of the file")
}

// reference matches $NAME, ${NAME}, ${NAME:-default}, and the commands in $(…) and in backquotes.
var reference = regexp.MustCompile("^(?:\\$([A-Za-z_]\\w*)|\\$\\{(\\w+)(?:(:?)[-=]([^{}]*))?\\}|\\$\\{[^\n]*\\}|\\$\\([^)\n]*\\)|`[^`\n]*`)")

// mostValue bounds what a variable expands to, since variables can double each other.
const mostValue = 64 << 10

// variable expands the reference at the beginning of text, and returns its length. That is 0 if there is none.
func variable(text string, lookup func(string) (string, bool)) (value string, length int) {
	m := reference.FindStringSubmatchIndex(text)
	if m == nil {
		return "", 0
	}
	part := func(i int) string {
		if m[2*i] < 0 {
			return ""
		}
		return text[m[2*i]:m[2*i+1]]
	}
	name := part(1) + part(2)
	if name == "" {
		return unset(part(0)), m[1]
	}
	value, ok := lookup(name)
	switch {
	case m[8] >= 0 && (!ok || (value == "" && part(3) == ":")):
		value = expand(part(4), lookup)
	case !ok || len(value) > mostValue:
		value = unset(name)
	}
	return value, m[1]
}

// expand expands all references in text.
func expand(text string, lookup func(string) (string, bool)) string {
	var b strings.Builder
	for text != "" {
		value, n := "", 0
		if text[0] == '$' {
			value, n = variable(text, lookup)
		}
		if n == 0 {
			value, n = text[:1], 1
		}
		b.WriteString(value)
		text = text[n:]
	}
	return b.String()
}

// A scanner cuts text into statements and words, as a shell does.
type scanner struct {
	text   string // what is left
	line   int
	lookup func(string) (string, bool)
	unit   bool // systemd expands variables in single quotes too
}

// split returns the words in the value of a variable, over all its lines. Open quotes end with it.
func split(text string, lookup func(string) (string, bool)) (all []string) {
	for s := (&scanner{text: text, lookup: lookup}); s.text != ""; {
		words, _ := s.statement()
		all = append(all, words...)
	}
	return all
}

// lineGoesOn matches a backslash at the end of a line. People put spaces or a comment after it, and comments on the next lines.
var lineGoesOn = regexp.MustCompile(`^\\(?:[ \t]+(?:#.*)?)?(?:\n(?:[ \t]*#.*\n)*|$)`)

// statement returns the words up to the end of the line, without a comment.
func (s *scanner) statement() (words []string, err error) {
	var word strings.Builder
	begun, quote := false, byte(0)
	end := func() {
		if begun {
			words = append(words, word.String())
		}
		begun = false
		word.Reset()
	}
	add := func(text string) { word.WriteString(text); begun = true }
	for s.text != "" {
		c, n := s.text[0], 1
		value, length := "", 0
		if (c == '$' || c == '`') && (quote != '\'' || s.unit) {
			value, length = variable(s.text, s.lookup)
		}
		switch {
		case length > 0 && (quote != 0 || begun):
			add(value)
			n = length
		case length > 0: // a variable may hold several flags
			for i, field := range strings.Fields(value) {
				if i > 0 {
					end()
				}
				add(field)
			}
			n = length
		case c == '\\' && lineGoesOn.MatchString(s.text):
			n = len(lineGoesOn.FindString(s.text))
		case c == '\\' && (quote == 0 || (quote == '"' && strings.ContainsRune("\"\\$`", rune(s.text[1])))):
			add(s.text[1:2])
			n = 2
		case quote != 0 && c == quote:
			quote = 0
		case quote != 0:
			add(s.text[:1])
		case c == '"' || c == '\'':
			quote, begun = c, true
		case (c == '#' || (c == ';' && len(words) == 0)) && !begun:
			n = strings.IndexByte(s.text+"\n", '\n')
		case c == '\n', c == ';':
			s.skip(1)
			end()
			return words, nil
		case c == ' ' || c == '\t':
			end()
		default:
			add(s.text[:1])
		}
		s.skip(n)
	}
	end()
	if quote != 0 {
		return words, errors.New("a quote is not closed")
	}
	return words, nil
}

func (s *scanner) skip(n int) {
	s.line += strings.Count(s.text[:n], "\n")
	s.text = s.text[n:]
}
