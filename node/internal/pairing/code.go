package pairing

import (
	"crypto/rand"
	"fmt"
	"net/netip"
	"strings"
	"unicode"
)

const (
	alphabet = "0123456789ABCDEFGHJKMNPQRSTVWXYZ" // Crockford's base32
	codeLen  = 12                                 // eleven random characters and a check character
	tagLen   = 2                                  // the first characters, which are sent unencrypted
)

// A Code is twelve characters of the alphabet, without dashes.
type Code string

// NewCode returns a code with 55 random bits.
func NewCode() Code {
	b := make([]byte, codeLen-1)
	rand.Read(b)
	for i := range b {
		b[i] = alphabet[b[i]%32]
	}
	return Code(append(b, checkChar(string(b))))
}

// checkChar returns the check character: it evaluates the text as a polynomial over GF(32) at the element x. Each
// position has its own weight, so any one wrong character and any swap of two characters changes the result.
func checkChar(text string) byte {
	sum := 0
	for i := range len(text) {
		sum = (sum ^ strings.IndexByte(alphabet, text[i])) << 1
		if sum >= 32 {
			sum ^= 0b100101 // x⁵ + x² + 1
		}
	}
	return alphabet[sum]
}

// Text formats the code for display: K7QF-2M9X-P4TD.
func (c Code) Text() string { return string(c[:4] + "-" + c[4:8] + "-" + c[8:]) }

// Link is the code together with the inviter's RPC address.
func (c Code) Link(at netip.AddrPort) string { return string(c) + "@" + at.String() }

func (c Code) tag() string { return string(c[:tagLen]) }

// Parse reads a code or a link as it was typed or pasted. at is valid only for a link. port is the
// default for a link without a port. The error wraps ErrMistyped, and quotes at most one character of the code.
func Parse(text string, port uint16) (c Code, at netip.AddrPort, err error) {
	text, where, isLink := strings.Cut(strings.Map(normalizeRune, text), "@")
	var b []byte
	for _, r := range text {
		switch r = unicode.ToUpper(r); {
		case unicode.Is(unicode.Pd, r) || r == '−' || r == '.':
		case r == 'O':
			b = append(b, '0')
		case r == 'I' || r == 'L':
			b = append(b, '1')
		case strings.ContainsRune(alphabet, r):
			b = append(b, byte(r))
		default:
			return "", at, fmt.Errorf("%w: no code has the character %+q", ErrMistyped, r)
		}
	}
	switch {
	case len(b) != codeLen:
		return "", at, fmt.Errorf("%w: it has %d characters, and a code has %d", ErrMistyped, len(b), codeLen)
	case checkChar(string(b[:codeLen-1])) != b[codeLen-1]:
		return "", at, fmt.Errorf("%w: a character is wrong, or two characters are swapped", ErrMistyped)
	case !isLink:
		return Code(b), at, nil
	}
	if at, err = netip.ParseAddrPort(where); err != nil {
		ip, _ := netip.ParseAddr(strings.Trim(where, "[]"))
		at = netip.AddrPortFrom(ip, port)
	}
	ip := at.Addr().Unmap()
	if !at.IsValid() || at.Port() == 0 || ip.IsUnspecified() || ip.IsMulticast() {
		return "", netip.AddrPort{}, fmt.Errorf("%w: what follows @ is not the IP address of a machine", ErrMistyped)
	}
	return Code(b), netip.AddrPortFrom(ip, at.Port()), nil
}

// normalizeRune drops blanks, quotes and invisible characters. It maps the full-width forms of East Asian
// keyboards to ASCII.
func normalizeRune(r rune) rune {
	if r >= '！' && r <= '～' {
		r -= '！' - '!'
	}
	if unicode.IsSpace(r) || unicode.In(r, unicode.Cf, unicode.Quotation_Mark) || r == '`' {
		return -1
	}
	return r
}
