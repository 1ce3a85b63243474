package cmdline

import (
	"slices"
	"strings"
)

// LooksMisspelt reports whether the field word is name with one edit, or with other separators. Another case is no
// mistake, since programs ignore it. A JSON object may also be a map, whose keys are often similar on purpose. The caller
// refuses the value, so names that look like such keys do not count.
func LooksMisspelt(word, name string) bool {
	const minLength, maxLength = 3, 64 // shorter names are all similar, and longer ones are costly to compare
	isIDOrPath := strings.ContainsAny(word+name, "0123456789./:@")
	if isIDOrPath || strings.EqualFold(word, name) {
		return false
	}
	word, name = bareName(word), bareName(name)
	if len(name) < minLength || max(len(word), len(name)) > maxLength {
		return false
	}
	return !areSiblingKeys(word, name) && editDistance(word, name) <= 1
}

// areSiblingKeys reports whether two names look like members of one series: they differ only in their last letter, as
// sda and sdb do, or are short and have different letters.
func areSiblingKeys(a, b string) bool {
	if a == b || len(a) != len(b) {
		return false
	}
	last, isShort := len(a)-1, len(a) <= 4
	return a[:last] == b[:last] || (isShort && !isAnagram(a, b))
}

// bareName returns name in lower case, and without separators.
func bareName(name string) string { return separatorRemover.Replace(strings.ToLower(name)) }

var separatorRemover = strings.NewReplacer("_", "", "-", "", " ", "")

func isAnagram(a, b string) bool {
	return slices.Equal(slices.Sorted(slices.Values([]byte(a))), slices.Sorted(slices.Values([]byte(b))))
}
