// Package text truncates, sanitizes and formats text for logs, terminals and pages, and parses what people type.
package text

import (
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Truncate returns at most maxBytes of s. It drops invalid UTF-8, so it never cuts inside a rune.
func Truncate(s string, maxBytes int) string {
	return strings.ToValidUTF8(s[:min(len(s), maxBytes)], "")
}

// Shorten returns s if it has at most maxBytes. Otherwise it truncates s, and appends an ellipsis.
func Shorten(s string, maxBytes int) string {
	if len(s) <= maxBytes {
		return s
	}
	return Truncate(s, maxBytes) + "…"
}

// ShortenRunes is like [Shorten], but counts runes.
func ShortenRunes(s string, maxRunes int) string {
	if r := []rune(s); len(r) > maxRunes {
		return string(r[:maxRunes]) + "…"
	}
	return s
}

// IsPrintable reports whether s is UTF-8 that fits in one line, and cannot affect a terminal.
func IsPrintable(s string) bool {
	return utf8.ValidString(s) && !strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) })
}

// ReplaceUnprintable returns s with mark in the place of each unprintable rune.
func ReplaceUnprintable(s string, mark rune) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return mark
		}
		return r
	}, s)
}

// Escape returns s if it is safe for a terminal or a log. Otherwise it escapes s as in a Go string, without the quotes.
func Escape(s string) string {
	if utf8.ValidString(s) && !strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsGraphic(r) }) {
		return s
	}
	quoted := strconv.QuoteToGraphic(s)
	return quoted[1 : len(quoted)-1]
}
