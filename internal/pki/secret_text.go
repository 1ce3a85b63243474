package pki

import (
	"strings"
	"unicode"
	"unicode/utf16"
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
	}, fromUTF16(text))
	return strings.TrimFunc(t, func(r rune) bool {
		return unicode.IsSpace(r) || strings.ContainsRune("\"'`<>‘’‚“”„‹›«»", r)
	})
}

// fromUTF16 decodes UTF-16 with or without a BOM, as Windows redirection writes it. Other text is returned unchanged.
func fromUTF16(text string) string {
	if len(text) < 2 || len(text)%2 != 0 {
		return text
	}
	var low int // which of two bytes is the low one
	switch {
	case text[:2] == "\xff\xfe" || (text[0] != 0 && text[1] == 0):
	case text[:2] == "\xfe\xff" || (text[0] == 0 && text[1] != 0):
		low = 1
	default:
		return text
	}
	units := make([]uint16, len(text)/2)
	for i := range units {
		units[i] = uint16(text[2*i+low]) | uint16(text[2*i+1-low])<<8
	}
	return string(utf16.Decode(units))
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
