package rules

import (
	"strings"
	"unicode"
	"unicode/utf8"
)

// Tidy returns at most n bytes of s. The result has only whole, printable runes.
func Tidy(s string, n int) string {
	if len(s) > 4*n {
		s = s[:4*n]
	}
	s = strings.Map(func(r rune) rune {
		if r == utf8.RuneError || !unicode.IsPrint(r) {
			return -1
		}
		return r
	}, s)
	for len(s) > n {
		_, size := utf8.DecodeLastRuneInString(s)
		s = s[:len(s)-size]
	}
	return s
}

// ValidID tells whether id has the form of a node ID.
func ValidID(id string) bool { return idPattern.MatchString(id) }
