package command

import (
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"strconv"
	"strings"
	"time"
	"unicode"

	jsonvalues "github.com/quorate/quorate/internal/values"
	"github.com/quorate/quorate/kinds"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

// settingNoun defines how settings are shown.
var settingNoun = noun[setting.Info]{
	name:  "setting",
	about: "settings",
	heads: []string{"NAME", "VERSION", "SET", "BY", "VALUE"},
	cells: func(s setting.Info, now time.Time) []string {
		return []string{plain(s.Name), strconv.FormatInt(s.Number, 10) + staleMark(s), since(s.At, now), orDash(plain(s.By)), valueCell(s.Version)}
	},
	text: settingText,
	list: kinds.Settings.List,
	get:  kinds.Settings.Get,
	watch: func(ctx context.Context, c *recipes.Client, name string) iter.Seq2[setting.Info, error] {
		return func(yield func(setting.Info, error) bool) {
			had := false
			for now, err := range setting.Follow(ctx, c, name) {
				if err == nil && had && now.Number == 0 { // the store was emptied, which is no deletion
					continue
				}
				if had = now.Number > 0; !yield(now, err) {
					return
				}
			}
		}
	},
	stale: &noun[setting.Info]{
		list: func(ctx context.Context, c *recipes.Client) ([]setting.Info, error) { return setting.KnownAll(ctx, c) },
		get: func(ctx context.Context, c *recipes.Client, name string) (setting.Info, error) {
			return setting.Known(ctx, c, name)
		},
	},
}

// staleMark follows the version of a setting that no majority has confirmed.
func staleMark(s setting.Info) string {
	if s.Stale {
		return " (stale)"
	}
	return ""
}

func settingText(s setting.Info, now time.Time) string {
	switch {
	case s.Number == 0:
		return plain(s.Name) + " was never set" + staleMark(s)
	case s.Deleted:
		return fmt.Sprintf("%s was deleted by version %d%s, %s ago", plain(s.Name), s.Number, staleMark(s), since(s.At, now))
	}
	text := fmt.Sprintf("%s is at version %d%s: %s", plain(s.Name), s.Number, staleMark(s), valueCell(s.Version))
	text += fmt.Sprintf("\n\nset %s ago by %s\n", since(s.At, now), orDash(plain(s.By)))
	if s.Secret {
		text += "marked as secret: the status page, errors and logs do not show it\n"
	}
	for _, r := range s.RefusedBy {
		text += fmt.Sprintf("refused by %s: %s\n", plain(r.Owner), plain(r.Why))
	}
	text += "\n" + valueText(s.Value)
	return strings.TrimSuffix(text, "\n")
}

// longestCell is how many characters of a value a table shows.
const longestCell = 60

// valueCell formats a value for one line of text, cut off after longestCell characters.
func valueCell(v setting.Version[json.RawMessage]) string {
	if v.Deleted {
		return "(deleted)"
	}
	text := []rune(unescaped.Replace(string(v.Value)))
	if len(text) > longestCell {
		text = append(text[:longestCell:longestCell], '…')
	}
	return plain(string(text))
}

// unescaped undoes the HTML escaping of Go's JSON encoder.
var unescaped = strings.NewReplacer(`\\`, `\\`, `\u003c`, "<", `\u003e`, ">", `\u0026`, "&")

// contentOf returns the file content for a value. A JSON string becomes plain text, and any other
// value becomes indented JSON.
func contentOf(v json.RawMessage) string {
	var text string
	if json.Unmarshal(v, &text) == nil && string(v) != "null" {
		return text
	}
	return unescaped.Replace(string(jsonvalues.Indent(v))) + "\n"
}

// valueText formats a value for a terminal. If the value has control characters, it returns the
// escaped form, so that those characters cannot affect the terminal.
func valueText(v json.RawMessage) string {
	text := contentOf(v)
	if strings.ContainsFunc(text, func(r rune) bool { return r != '\n' && r != '\t' && !unicode.IsPrint(r) }) {
		return plain(string(v))
	}
	return text
}
