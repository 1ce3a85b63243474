package incident

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/quorate/quorate/internal/problem"
)

// familyOf returns "" for the problems of an outage, which are one incident if they coincide on a machine.
func familyOf(code string) string {
	if !problem.Is(code, problem.Chronic) {
		return ""
	}
	return cmp.Or(problem.RowOf(code).Family, code)
}

// numberPattern matches an IPv4 address, or else a word that begins with a digit.
var numberPattern = regexp.MustCompile(`\b(\d+\.\d+\.\d+\.\d+)\b|\b\d[\w.]*`)

// Fingerprint returns the words of the text without counts, ages and ports. They are sorted, since a text may list
// machines in any order. Texts with the same fingerprint describe the same cause.
func Fingerprint(text string) string {
	words := strings.FieldsFunc(numberPattern.ReplaceAllString(text, "$1"), func(r rune) bool { return strings.ContainsRune(" ,:;()", r) })
	slices.Sort(words)
	return strings.Join(slices.Compact(words), " ")
}

// Mentions reports whether the text has that name or address as a whole word.
func Mentions(text, name string) bool {
	inWord := func(r rune, _ int) bool {
		return unicode.IsLetter(r) || unicode.IsDigit(r) || strings.ContainsRune("-_.", r)
	}
	for from := 0; name != ""; {
		at := strings.Index(text[from:], name)
		if at < 0 {
			break
		}
		at += from
		if !inWord(utf8.DecodeLastRuneInString(text[:at])) && !inWord(utf8.DecodeRuneInString(text[at+len(name):])) {
			return true
		}
		from = at + 1
	}
	return false
}
