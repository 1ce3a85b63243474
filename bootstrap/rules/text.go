package rules

import (
	"strings"
	"unicode"
	"unicode/utf8"
)

// Tidy returns s without its invalid and unprintable runes, cut to at most n bytes. It never cuts inside a rune.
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

// ValidID reports whether id has the form of a node ID.
func ValidID(id string) bool { return idPattern.MatchString(id) }
