package values

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
)

// An elementKey identifies a list's element across an update.
type elementKey struct {
	id, text string // its ID, or else all that its type knows of it
}

// mergeList merges each element of the next list with the stored one that it continues.
func (m *merger) mergeList(v versions) {
	stored, known, next := v.stored.children(), v.known.children(), v.next.children()
	knownIDs, nextIDs := uniqueIDs(known), uniqueIDs(next)
	if v.belowUnmarshaler && slices.Contains(knownIDs, "") {
		stored = alignByValue(v.part("", node{}, node{}, node{}).t, stored, known)
	} else {
		stored = alignByID(stored, knownIDs)
	}
	if len(stored) != len(known) {
		return
	}
	element := func(was int, next node, unchanged bool) versions {
		e := v.part("", stored[was], known[was], next)
		e.unchanged = e.unchanged || unchanged
		return e
	}
	if slices.Equal(knownIDs, nextIDs) && (v.unchanged || onlyNoncesDiffer(v.part("", node{}, node{}, node{}).t, known, next, knownIDs)) {
		for i := range next {
			m.merge(element(i, next[i], knownIDs[i] == ""))
		}
		return
	}
	hasUnseenData := func(was int) bool {
		probe := merger{keeps: m.keeps}
		probe.merge(element(was, known[was], true))
		return probe.keptData
	}
	keys, before := groupElements(known, knownIDs, nextIDs)
	_, after := groupElements(next, nextIDs, knownIDs)
	// A changed element without an ID looks like a removed and an added one.
	hasAdded := false
	for key, now := range after {
		hasAdded = hasAdded || len(now) > len(before[key])
	}
	for _, key := range keys {
		was, now := before[key], after[key]
		differs := func(i int) bool { return !stored[i].equal(stored[was[0]]) }
		someRemain := 0 < len(now) && len(now) < len(was)
		if someRemain && slices.ContainsFunc(was, differs) && slices.ContainsFunc(was, hasUnseenData) {
			m.err = fmt.Errorf("elements %d and %d of %s differ only in data that this program does not know, so it is unclear which one remains",
				was[0], was[slices.IndexFunc(was, differs)], m.describePath())
			return
		}
		for n, i := range was {
			if n < len(now) {
				m.merge(element(i, next[now[n]], key.id == ""))
			} else if hasAdded && m.dropped == nil && knownIDs[i] == "" && hasUnseenData(i) {
				m.dropped = fmt.Errorf("element %d of %s has no ID, and was replaced; give the elements a field ID", i, m.describePath())
			}
		}
	}
}

// onlyNoncesDiffer reports whether each element without an ID is the same t as before, whatever its text.
func onlyNoncesDiffer(t reflect.Type, known, next []node, ids []string) bool {
	for i, id := range ids {
		if id == "" && !known[i].equal(next[i]) && !readsAlike(t, known[i].text(), next[i].text()) {
			return false
		}
	}
	return true
}

// groupElements returns the indexes of the elements by their keys, and these keys in order. An ID counts only if the
// other version of the list has it too.
func groupElements(elements []node, ids, otherIDs []string) (keys []elementKey, indexes map[elementKey][]int) {
	inOther, indexes := indexIDs(otherIDs), map[elementKey][]int{}
	for i, element := range elements {
		key := elementKey{id: ids[i]}
		if _, found := inOther[key.id]; !found {
			key = elementKey{text: string(element.text())}
		}
		if indexes[key] == nil {
			keys = append(keys, key)
		}
		indexes[key] = append(indexes[key], i)
	}
	return keys, indexes
}

// alignByID returns the stored elements in the order of these IDs, since a type may sort or filter the list that it
// reads. It returns stored as it is unless that has all of them.
func alignByID(stored []node, ids []string) (aligned []node) {
	at := indexIDs(uniqueIDs(stored))
	for _, id := range ids {
		i, found := at[id]
		if !found {
			return stored
		}
		aligned = append(aligned, stored[i])
	}
	return aligned
}

// alignByValue is alignByID for elements of type t that have no IDs.
func alignByValue(t reflect.Type, stored, known []node) (aligned []node) {
	byValue := map[string][]node{}
	for _, element := range stored {
		text := string(reencode(t, element.text()))
		byValue[text] = append(byValue[text], element)
	}
	for _, element := range known {
		same := byValue[string(element.text())]
		if len(same) == 0 {
			return stored
		}
		aligned, byValue[string(element.text())] = append(aligned, same[0]), same[1:]
	}
	return aligned
}

// uniqueIDs returns the text of each element's field "ID", in any case; or "" if that is missing, zero or repeated.
func uniqueIDs(elements []node) []string {
	ids, count := make([]string, len(elements)), map[string]int{}
	for i, element := range elements {
		if !element.isObject() {
			continue
		}
		for pair := range slices.Chunk(element.children(), 2) {
			if strings.EqualFold(string(pair[0].text()), `"id"`) && !pair[1].isZero() {
				ids[i] = string(pair[1].text())
			}
		}
		count[ids[i]]++
	}
	for i, id := range ids {
		if count[id] > 1 {
			ids[i] = ""
		}
	}
	return ids
}

func indexIDs(ids []string) map[string]int {
	at := map[string]int{}
	for i, id := range ids {
		if id != "" {
			at[id] = i
		}
	}
	return at
}
