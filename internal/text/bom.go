package text

import (
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// DecodeBOM returns s in UTF-8 and without its byte order mark, which editors and PowerShell write on Windows. Text
// without a mark is returned unchanged.
func DecodeBOM(s string) string {
	decoded, _, _ := transform.String(unicode.BOMOverride(transform.Nop), s) // invalid input becomes U+FFFD, and is no error
	return decoded
}
