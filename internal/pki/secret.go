package pki

import (
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base32"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"

	"github.com/quorate/quorate/internal/problem"
)

// ErrSecret is wrapped by every error about the text of a secret.
var ErrSecret = errors.New("unusable secret")

// The text is secretPrefix, 52 characters for the 256 bits, a dash, and 8
// characters of checksum over all that stands before the dash.
const (
	secretWord   = "quorate"
	secretPrefix = secretWord + "1-"
	bodyLen      = 52
	checksumLen  = 8
	dashAt       = len(secretPrefix) + bodyLen
	textLen      = dashAt + 1 + checksumLen
	alphabet     = "abcdefghijklmnopqrstuvwxyz234567"
)

var secretEncoding = base32.NewEncoding(alphabet).WithPadding(base32.NoPadding)

// A Secret is the 256 generated bits from which a cluster's keys come. It does not print: every verb of fmt, log/slog
// and the encoders show a fingerprint (see [Secret.String]). The zero value is no secret; [Derive] refuses it.
type Secret struct{ hidden hidden }

// NewSecret generates a secret from the system's source of randomness.
func NewSecret() Secret {
	var b [32]byte
	rand.Read(b[:]) // never returns an error; it ends the process instead
	return Secret{hide(b[:])}
}

// ParseSecret reads the text of a secret. It ignores surrounding quotes and white space, line breaks and letter case.
// Its errors wrap [ErrSecret] and never quote the text. Their codes are
// "secret-mistyped", "secret-encoding", "secret-password", "secret-empty" and "secret-version".
func ParseSecret(text string) (Secret, error) {
	t := normalize(text)
	s, err := parseSecret(t)
	if err == nil {
		return s, nil
	}
	if s, err := parseSecret(stripSpace(t)); err == nil {
		return s, nil
	}
	if b, err := base64.StdEncoding.DecodeString(strings.TrimSpace(text)); err == nil && strings.HasPrefix(string(b), secretPrefix) {
		return Secret{}, mistypedError("it is encoded in base64: decode it once")
	}
	if isUTF16(t, secretPrefix) {
		return Secret{}, secretError("secret-encoding", "the secret is not in UTF-8", "it is in UTF-16 without a byte order mark",
			"save the same line as UTF-8")
	}
	if why := describeExtraText(t); why != "" {
		return Secret{}, mistypedError(why)
	}
	return Secret{}, err
}

// parseSecret reads the canonical form.
func parseSecret(t string) (Secret, error) {
	switch version, ok := secretVersion(t); {
	case t == "":
		return Secret{}, secretError("secret-empty", "the secret is empty",
			"nothing but whitespace was given", newSecretAdvice)
	case ok && version != "1":
		return Secret{}, secretError("secret-version", "the secret has a format that this build does not support",
			"it is of version "+version+", this build knows version 1", "install the build that made it, or a later one")
	case !ok && !resemblesSecret(t):
		return Secret{}, secretError("secret-password", "the secret was not made by `peer secret new`",
			"one captured packet is enough to guess a typed password offline; a secret is 256 generated bits", newSecretAdvice)
	case !ok:
		return Secret{}, mistypedError("it does not begin with " + secretPrefix)
	case len(t) < textLen:
		return Secret{}, mistypedError(fmt.Sprintf("it has %d characters instead of %d: a part is missing", len(t), textLen))
	case len(t) > textLen:
		return Secret{}, mistypedError(fmt.Sprintf("it has %d characters instead of %d: something was added", len(t), textLen))
	}
	for i := range textLen - len(secretPrefix) {
		i += len(secretPrefix)
		if (i == dashAt && t[i] != '-') || (i != dashAt && strings.IndexByte(alphabet, t[i]) < 0) {
			return Secret{}, mistypedError(fmt.Sprintf("character %d is invalid (secrets use a-z and 2-7)", i+1))
		}
	}
	b, err := secretEncoding.DecodeString(t[len(secretPrefix):dashAt])
	// The comparison also refuses a second spelling of the same bits: 52
	// characters hold four bits more than a secret has.
	if err != nil || len(b) != 32 || secretText(b) != t {
		return Secret{}, mistypedError("its checksum does not match: one or more characters are wrong")
	}
	return Secret{hide(b)}, nil
}

// Text is the secret as one line without a line end: what [ParseSecret] reads and what belongs in a file of mode 0600.
// It is empty for the zero value. It is the only way to see a secret.
func (s Secret) Text() string {
	if s.IsZero() {
		return ""
	}
	b := s.hidden.reveal()
	return secretText(b[:])
}

// IsZero reports whether s holds no secret.
func (s Secret) IsZero() bool { return s.hidden.reveal == nil }

// Equal reports, in constant time, whether two secrets are the same.
func (s Secret) Equal(o Secret) bool {
	if s.IsZero() || o.IsZero() {
		return s.IsZero() && o.IsZero()
	}
	a, b := s.hidden.reveal(), o.hidden.reveal()
	return subtle.ConstantTimeCompare(a[:], b[:]) == 1
}

// Fingerprint is 8 hexadecimal digits that are the same wherever the secret is, so that two
// machines can be compared. Nothing about the secret follows from them. It is empty for the zero value.
func (s Secret) Fingerprint() string {
	if s.IsZero() {
		return ""
	}
	b := s.hidden.reveal()
	f, err := hkdf.Key(sha256.New, b[:], []byte(format), "fingerprint", 4)
	if err != nil { // only for lengths that HKDF cannot give
		return "hidden"
	}
	return hex.EncodeToString(f)
}

// String is "pki.Secret(", the fingerprint, and ")".
func (s Secret) String() string {
	if s.IsZero() {
		return "pki.Secret(none)"
	}
	return "pki.Secret(" + s.Fingerprint() + ")"
}

// GoString is String.
func (s Secret) GoString() string { return s.String() }

// Format writes String, whatever the verb.
func (s Secret) Format(f fmt.State, _ rune) { io.WriteString(f, s.String()) }

// LogValue is String.
func (s Secret) LogValue() slog.Value { return slog.StringValue(s.String()) }

// MarshalText is String, for encoders. It cannot be read back.
func (s Secret) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

func secretText(b []byte) string {
	t := secretPrefix + secretEncoding.EncodeToString(b)
	sum := sha256.Sum256([]byte(t))
	return t + "-" + secretEncoding.EncodeToString(sum[:])[:checksumLen]
}

// secretVersion returns the digits in "quorate<digits>-…".
func secretVersion(t string) (version string, ok bool) {
	rest, ok := strings.CutPrefix(t, secretWord)
	version, _, dash := strings.Cut(rest, "-")
	return version, ok && dash && version != "" && strings.Trim(version, "0123456789") == ""
}

// resemblesSecret reports whether a text without the prefix is more likely a mistyped secret than a password.
func resemblesSecret(t string) bool {
	onlyAlphabet := strings.Trim(t, alphabet+"01-") == ""
	hasChecksum := strings.LastIndexByte(t, '-') == len(t)-checksumLen-1
	return strings.HasPrefix(t, secretWord) || (len(t) >= bodyLen-4 && (onlyAlphabet || hasChecksum))
}

const newSecretAdvice = "run `peer secret new` once and give every machine the line that it prints"

func mistypedError(why string) error {
	return secretError("secret-mistyped", "the secret is mistyped", why,
		"copy the whole line again as `peer secret new` printed it")
}

func secretError(code, what, why, do string) error {
	return &problem.Error{Problem: problem.Problem{Code: code, What: what, Why: why, Do: do}, Err: ErrSecret}
}
