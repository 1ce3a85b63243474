package command

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/quorate/quorate/cmd/peer/internal/cmdline"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

// maxFields is the size up to which an object's names are compared. A larger object is a table of keys.
const maxFields = 200

// checkSpelling refuses a value that replaces a field of the current version by a similar name. Every reader would ignore
// that name, and reset the field to its default.
func (c *call) checkSpelling(ctx context.Context, client *recipes.Client, name string, value json.RawMessage) error {
	if hasFields := value[0] == '{' || value[0] == '['; !hasFields || c.flags.Bool("force") {
		return nil
	}
	now, err := setting.Get(ctx, client, name)
	conflicts := c.flags.IsSet("if-version") && int64(c.flags.Int("if-version")) != now.Number
	if err != nil || conflicts {
		return nil // the write reports that
	}
	var before, after any
	if json.Unmarshal(now.Value, &before) != nil || json.Unmarshal(value, &after) != nil {
		return nil // there is nothing to compare
	}
	fields := shape{}
	fields.add(before)
	word, field := fields.findMisspelt(after, func(field string) bool {
		return slices.ContainsFunc(now.UnknownFields, func(r setting.FieldReport) bool { return strings.Contains(r.Fields, strconv.Quote(field)) })
	})
	if word == "" {
		return nil
	}
	why := "it has " + quote(word) + " in the place of " + quote(field) + ", which would return to its default"
	if now.Secret || c.flags.Bool("secret") {
		why = "it replaces a field by one with a similar name"
	}
	return failure(codeError, "the value for setting "+quote(name)+" looks misspelt, and was not stored", why, "correct it; or, if it is meant, add --force")
}

// A shape has the names in a JSON value, at each depth. All elements of a list share one shape.
type shape map[string]shape

func (s shape) add(value any) {
	switch value := value.(type) {
	case []any:
		for _, element := range value {
			s.add(element)
		}
	case map[string]any:
		for name, member := range value {
			if s[name] == nil {
				s[name] = shape{}
			}
			s[name].add(member)
		}
	}
}

// findMisspelt returns a name in value that s lacks, and the similar field of s whose place it takes. A field that readers
// ignore may be replaced, since that is the correction.
func (s shape) findMisspelt(value any, isIgnored func(field string) bool) (word, field string) {
	switch value := value.(type) {
	case []any:
		for _, element := range value {
			if word, field = s.findMisspelt(element, isIgnored); word != "" {
				return word, field
			}
		}
	case map[string]any:
		for _, name := range slices.Sorted(maps.Keys(value)) {
			if inner, known := s[name]; known {
				word, field = inner.findMisspelt(value[name], isIgnored)
			} else if field = s.findReplaced(name, value); field != "" && !isIgnored(field) {
				word = name
			}
			if word != "" {
				return word, field
			}
		}
	}
	return "", ""
}

// findReplaced returns a field of s that object lacks, and of which word looks like a misspelling.
func (s shape) findReplaced(word string, object map[string]any) (found string) {
	if len(s) > maxFields || len(object) > maxFields {
		return ""
	}
	for field := range s {
		if _, kept := object[field]; !kept && cmdline.LooksMisspelt(word, field) {
			found = max(found, field) // the same one in each run
		}
	}
	return found
}
