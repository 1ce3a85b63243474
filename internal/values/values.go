// Package values turns a program's values into stored JSON without losing data. It encodes them, refuses one that would
// not read back, and keeps during an update the stored data that the program's type cannot see. It also bounds the depth
// of a value, and the cost of printing one. DESIGN.md has the rules.
package values

import (
	"fmt"

	"github.com/quorate/quorate/internal/problem"
)

// MaxDepth is how many lists and objects of a value may be nested. jq and the JSON libraries of common
// languages still read a list of such values.
const MaxDepth = 100

// CheckDepth refuses a value that is nested deeper than MaxDepth. The error wraps sentinel.
func CheckDepth(text []byte, sentinel error) error {
	if len(text) <= MaxDepth {
		return nil
	}
	if d := Depth(text); d > MaxDepth {
		return problem.Refuse(sentinel, "too-deep", "the value is nested too deeply",
			fmt.Sprintf("it has %d levels of lists and objects, and the limit is %d", d, MaxDepth), "make it flatter, or send it as a string")
	}
	return nil
}

// Depth returns how many lists and objects of text are nested. text need not be valid JSON.
func Depth(text []byte) (maxDepth int) {
	for i, depth := 0, 0; i < len(text); i++ {
		switch text[i] {
		case '"':
			i = closingQuote(text, i)
		case '[', '{':
			depth++
			maxDepth = max(maxDepth, depth)
		case ']', '}':
			depth--
		}
	}
	return maxDepth
}

// closingQuote returns the index of the last byte of the string that begins at i.
func closingQuote(text []byte, i int) int {
	for i++; i < len(text); i++ {
		switch text[i] {
		case '\\':
			i++
		case '"':
			return i
		}
	}
	return len(text) - 1
}
