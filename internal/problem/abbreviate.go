package problem

import (
	"fmt"
	"strings"
)

// Abbreviate returns the first limit items, followed by "and N more" if there are others. It does not modify items.
func Abbreviate(items []string, limit int) []string {
	if len(items) <= limit {
		return items
	}
	return append(items[:limit:limit], fmt.Sprintf("and %d more", len(items)-limit))
}

// JoinAbbreviated lists at most limit items as a phrase: "a, b and 3 more".
func JoinAbbreviated(items []string, limit int) string {
	if len(items) <= limit {
		return strings.Join(items, ", ")
	}
	return strings.Join(items[:limit], ", ") + " " + Abbreviate(items, limit)[limit]
}
