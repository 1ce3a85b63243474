package pki

import (
	"strings"
	"unicode"
)

// normalize returns the text of a secret without the characters that editors, chats and shells add or replace. That
// cleaning cannot turn it into another valid secret, since the checksum covers every character.
func normalize(text string) string {
	t := strings.Map(func(r rune) rune {
		switch {
		case 'A' <= r && r <= 'Z': // strings.ToLower would make a k of the Kelvin sign too
			return r + ('a' - 'A')
		case unicode.Is(unicode.Pd, r) || r == '\u2212':
			return '-' // a dash or a minus where the hyphen was
		case unicode.Is(unicode.Cf, r):
			return -1 // a byte order mark, a soft hyphen, a zero-width space
		}
		return r
	}, text)
	return strings.TrimFunc(t, func(r rune) bool {
		return unicode.IsSpace(r) || strings.ContainsRune("\"'`<>‘’‚“”„‹›«»", r)
	})
}

// isUTF16 reports whether text has the ASCII string marker in UTF-16, in either byte order.
func isUTF16(text, marker string) bool {
	return strings.Contains(text, strings.Join(strings.Split(marker, ""), "\x00"))
}

// stripSpace undoes line wrapping.
func stripSpace(t string) string { return strings.Join(strings.Fields(t), "") }

// describeExtraText explains the error if t has a valid secret amid other text, and returns "" otherwise.
func describeExtraText(t string) string {
	i := strings.Index(t, secretPrefix)
	if i < 0 || len(t)-i < textLen {
		return ""
	}
	if _, err := parseSecret(t[i : i+textLen]); err != nil {
		return ""
	}
	if i > 0 {
		return "something was added before it: only the secret belongs there, without a name or a comment"
	}
	return "something was added after it: only the secret belongs there, once and without a comment"
}
