package etcdconf

import (
	"errors"
	"regexp"
	"strings"
)

// unsetMark encloses a part of a value that could not be expanded. Such a value is refused only if it is needed.
const unsetMark = "\x00"

func markUnset(name string) string { return unsetMark + name + unsetMark }

// checkExpanded refuses a value with a part that could not be expanded.
func (s Setting) checkExpanded() error {
	_, rest, found := strings.Cut(s.Value, unsetMark)
	name, _, _ := strings.Cut(rest, unsetMark)
	switch {
	case !found:
		return nil
	case assignment.MatchString(name + "="):
		return configError(s.Where+": "+s.Name+" has the variable "+name+" in it",
			"neither the file nor the environment sets it",
			"give its value: "+name+"=… peer config from-etcd FILE")
	}
	return configError(s.Where+": "+s.Name+" has "+quoteTruncated(name)+" in it",
		"nothing is run, so its value is not known",
		"put the value there, in a copy of the file")
}

// reference matches $NAME, ${NAME}, ${NAME:-default}, and the commands in $(…) and in backquotes.
var reference = regexp.MustCompile("^(?:\\$([A-Za-z_]\\w*)|\\$\\{(\\w+)(?:(:?)[-=]([^{}]*))?\\}|\\$\\{[^\n]*\\}|\\$\\([^)\n]*\\)|`[^`\n]*`)")

// maxValueLen bounds what a variable expands to, since variables can double each other.
const maxValueLen = 64 << 10

// expandReference expands the reference at the beginning of text, and returns its length. That is 0 if there is none.
func expandReference(text string, lookup func(string) (string, bool)) (value string, length int) {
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
		return markUnset(part(0)), m[1]
	}
	value, ok := lookup(name)
	switch {
	case m[8] >= 0 && (!ok || (value == "" && part(3) == ":")):
		value = expand(part(4), lookup)
	case !ok || len(value) > maxValueLen:
		value = markUnset(name)
	}
	return value, m[1]
}

// expand expands all references in text.
func expand(text string, lookup func(string) (string, bool)) string {
	var b strings.Builder
	for text != "" {
		value, n := "", 0
		if text[0] == '$' {
			value, n = expandReference(text, lookup)
		}
		if n == 0 {
			value, n = text[:1], 1
		}
		b.WriteString(value)
		text = text[n:]
	}
	return b.String()
}

// A scanner splits text into statements and words, as a shell does.
type scanner struct {
	text   string // the unread input
	line   int
	lookup func(string) (string, bool)
	unit   bool // systemd expands variables in single quotes too
}

// splitWords returns the words in the value of a variable, over all its lines. Open quotes end with it.
func splitWords(text string, lookup func(string) (string, bool)) (all []string) {
	for s := (&scanner{text: text, lookup: lookup}); s.text != ""; {
		words, _ := s.nextStatement()
		all = append(all, words...)
	}
	return all
}

// lineContinuation matches a backslash at the end of a line. People put spaces or a comment after it, and comments on
// the next lines.
var lineContinuation = regexp.MustCompile(`^\\(?:[ \t]+(?:#.*)?)?(?:\n(?:[ \t]*#.*\n)*|$)`)

// nextStatement returns the words up to the end of the line, without a comment.
func (s *scanner) nextStatement() (words []string, err error) {
	var word strings.Builder
	inWord, quote := false, byte(0)
	endWord := func() {
		if inWord {
			words = append(words, word.String())
		}
		inWord = false
		word.Reset()
	}
	add := func(text string) { word.WriteString(text); inWord = true }
	for s.text != "" {
		c, n := s.text[0], 1
		value, length := "", 0
		if (c == '$' || c == '`') && (quote != '\'' || s.unit) {
			value, length = expandReference(s.text, s.lookup)
		}
		switch {
		case length > 0 && (quote != 0 || inWord):
			add(value)
			n = length
		case length > 0: // a variable may hold several flags
			for i, field := range strings.Fields(value) {
				if i > 0 {
					endWord()
				}
				add(field)
			}
			n = length
		case c == '\\' && lineContinuation.MatchString(s.text):
			n = len(lineContinuation.FindString(s.text))
		case c == '\\' && (quote == 0 || (quote == '"' && strings.ContainsRune("\"\\$`", rune(s.text[1])))):
			add(s.text[1:2])
			n = 2
		case quote != 0 && c == quote:
			quote = 0
		case quote != 0:
			add(s.text[:1])
		case c == '"' || c == '\'':
			quote, inWord = c, true
		case (c == '#' || (c == ';' && len(words) == 0)) && !inWord:
			n = strings.IndexByte(s.text+"\n", '\n')
		case c == '\n', c == ';':
			s.skip(1)
			endWord()
			return words, nil
		case c == ' ' || c == '\t':
			endWord()
		default:
			add(s.text[:1])
		}
		s.skip(n)
	}
	endWord()
	if quote != 0 {
		return words, errors.New("a quote is not closed")
	}
	return words, nil
}

func (s *scanner) skip(n int) {
	s.line += strings.Count(s.text[:n], "\n")
	s.text = s.text[n:]
}
