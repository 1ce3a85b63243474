package keyrestore

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/tableform"
)

// A program may use the recipes through a client with a key prefix, its namespace. Their keys then lie among the plain
// ones. Rolling them back would deliver finished jobs again, and take the versions of settings back.

const recipesDir = "/quorate/v1"

// A NamespaceError names the namespaces in which keys of the recipes differ, in order.
type NamespaceError struct{ Namespaces []string }

func (e *NamespaceError) Error() string {
	return "the queues, settings or other recipes below these key prefixes differ from the snapshot: " + quoteNames(e.Namespaces)
}

func quoteNames(names []string) string {
	var quoted []string
	for _, name := range names {
		quoted = append(quoted, fmt.Sprintf("%.100q", name))
	}
	return problem.JoinAbbreviated(quoted, maxNamed)
}

// namespaceOf returns the namespace in which a plain key belongs to the recipes; "" for any other key.
func namespaceOf(key string) string {
	if namespace, _, found := strings.Cut(key, recipesDir+"/"); found && isPlain(key) {
		return namespace
	}
	return ""
}

// recipesDirOf returns the directory of the recipes in the namespace of key, or "".
func recipesDirOf(key string) string {
	if namespace := namespaceOf(key); namespace != "" {
		return namespace + recipesDir
	}
	return ""
}

// checkNamespaces returns a NamespaceError if keys of the recipes differ, apart from bookkeeping.
func checkNamespaces(want map[string]string, current view) error {
	differing := map[string]bool{}
	for _, key := range slices.Concat(differences(want, current)) {
		if namespace := namespaceOf(key); namespace != "" && recordedTable(key) == "" && key != namespace+tableform.ReplacedKey {
			differing[namespace] = true
		}
	}
	if len(differing) == 0 {
		return nil
	}
	return &NamespaceError{Namespaces: slices.Sorted(maps.Keys(differing))}
}

// recordRanges returns the ranges with the records of all tables that could have a selected key as a row. Any start of
// a name may be a namespace.
func (s *Selection) recordRanges() []keyRange {
	ranges := []keyRange{recordRange}
	if s == nil {
		return ranges
	}
	seen := map[string]bool{}
	for _, name := range slices.Concat(s.Keys, s.Prefixes) {
		for i := 1; i < len(name); i++ {
			table := tableform.TableOf(name[i:])
			if record := name[:i] + tableform.RecordRoot + table; table != "" && !seen[record] {
				seen[record], ranges = true, append(ranges, singleKeyRange(record))
			}
		}
	}
	return ranges
}
