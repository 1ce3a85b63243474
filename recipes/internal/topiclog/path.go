package topiclog

import (
	"fmt"
	"strings"

	"github.com/quorate/quorate/internal/text"
)

// MaxPath is the longest path or pattern, in bytes.
const MaxPath = 1024

// CheckPath returns why a message cannot have that path, or "".
func CheckPath(path string) string {
	if path == "" {
		return ""
	}
	return check(path, false)
}

// CheckPattern returns why the text is not a pattern, or "". It rejects the wildcards of other systems, also within a
// part. If a path really has such a part, "+" matches it.
func CheckPattern(pattern string) string {
	if pattern == "" {
		return ""
	}
	return check(strings.TrimSuffix(pattern, "/"), true)
}

func check(path string, pattern bool) string {
	if len(path) > MaxPath {
		return fmt.Sprintf("it has more than %d bytes", MaxPath)
	}
	for part := range strings.SplitSeq(path, "/") {
		foreign := part == "#" || part == "*" || part == "**" || part == ">" // wildcards of other systems
		switch {
		case part == "":
			return "one of its parts is empty"
		case strings.TrimSpace(part) != part:
			return fmt.Sprintf("the part %q begins or ends with whitespace", part)
		case pattern && part != "+" && text.FindWildcard(part) != "":
			return fmt.Sprintf("%q is not a wildcard here", text.FindWildcard(part))
		case !pattern && (foreign || part == "+"):
			return fmt.Sprintf("the part %q looks like a wildcard, and a message has one path", part)
		}
	}
	return ""
}

// Matches reports whether a path fits a pattern. In the pattern "+" stands for one part, and "/" at
// the end for one or more. The empty pattern takes all messages.
func Matches(pattern, path string) bool {
	for pattern != "" {
		want, wantRest, wantMore := strings.Cut(pattern, "/")
		part, rest, more := strings.Cut(path, "/")
		if part == "" || (want != "+" && want != part) || wantMore != more {
			return false
		}
		pattern, path = wantRest, rest
	}
	return true
}
