package keyrestore

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/quorate/quorate/internal/settingform"
)

// ErrSelection means that a Selection is invalid, or names something that does not exist.
var ErrSelection = errors.New("invalid selection")

// Selection has the fields of node.Selection, which documents them. A nil Selection selects everything.
type Selection struct{ Settings, Keys, Prefixes []string }

func settingPrefix(name string) string { return settingform.CurrentRoot + url.PathEscape(name) + "/" }

func (s *Selection) settingRanges() (ranges []keyRange) {
	if s == nil {
		return []keyRange{settingRange}
	}
	for _, name := range s.Settings {
		ranges = append(ranges, prefixRange(settingPrefix(name)))
	}
	return ranges
}

// plainRanges returns the ranges of the selected keys and prefixes. They do not overlap.
func (s *Selection) plainRanges() (ranges []keyRange) {
	if s == nil {
		return plainRanges
	}
	var named []keyRange
	for _, prefix := range s.Prefixes {
		named = append(named, prefixRange(prefix))
	}
	for _, key := range s.Keys {
		named = append(named, singleKeyRange(key))
	}
	slices.SortStableFunc(named, func(a, b keyRange) int { return strings.Compare(a.from, b.from) })
	for _, r := range named { // a range comes before those that it includes
		if len(ranges) == 0 || !ranges[len(ranges)-1].contains(r.from) {
			ranges = append(ranges, r)
		}
	}
	return ranges
}

// Check returns an error unless s names something, and only what a restore may change.
func (s *Selection) Check() error {
	if all := slices.Concat(s.Settings, s.Keys, s.Prefixes); len(all) == 0 || slices.Contains(all, "") {
		return fmt.Errorf("%w: a name is empty or missing", ErrSelection)
	}
	for _, prefix := range s.Prefixes {
		if !strings.HasSuffix(prefix, "/") {
			return fmt.Errorf("%w: the prefix %q does not end in /, so it would include other names", ErrSelection, prefix)
		}
	}
	if slices.Contains(s.Prefixes, "/") || slices.ContainsFunc(slices.Concat(s.Keys, s.Prefixes), func(key string) bool { return !isPlain(key) }) {
		return fmt.Errorf("%w: it includes keys below %s, which belong to the recipes", ErrSelection, reservedPrefix)
	}
	for _, name := range slices.Concat(s.Keys, s.Prefixes) {
		if dir := recipesDirOf(name); dir != "" {
			return fmt.Errorf("%w: the keys below %q belong to the recipes", ErrSelection, dir+"/")
		}
	}
	return nil
}

// Needs returns IsRestorable for the selected keys, and for the records of all tables.
func (s *Selection) Needs() func(key string) bool {
	ranges := slices.Concat(s.settingRanges(), s.plainRanges())
	return func(key string) bool {
		isSelected := slices.ContainsFunc(ranges, func(r keyRange) bool { return r.contains(key) })
		return (isSelected && IsRestorable(key)) || recordedTable(key) != ""
	}
}

// checkExists returns an error for a name that the snapshot lacks: the name is misspelt, or the snapshot is the wrong one.
// An undo may delete a name, so there it suffices that the store has it.
func (s *Selection) checkExists(want map[string]string, current view, undo bool) error {
	if !undo {
		current = view{}
	}
	keys := sortedKeys(want, current)
	lacks := func(what, name string) error {
		return fmt.Errorf("%w: the snapshot does not have %s %q", ErrSelection, what, name)
	}
	for _, name := range s.Settings {
		key := settingPrefix(name) + "now"
		if head, _, _ := decodeSetting([]byte(want[key])); head.Deleted && current.keys[key] == nil {
			return lacks("the setting", name)
		}
	}
	for _, key := range s.Keys {
		if _, found := slices.BinarySearch(keys, key); !found {
			return lacks("the key", key)
		}
	}
	for _, prefix := range s.Prefixes {
		if len(prefixRange(prefix).filter(keys)) == 0 {
			return lacks("a permanent key below", prefix)
		}
	}
	return nil
}
