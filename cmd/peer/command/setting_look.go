package command

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/quorate/quorate/internal/kinds"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

// settingNoun defines how settings are shown.
var settingNoun = noun[setting.Info]{
	name:  "setting",
	about: "settings",
	heads: []string{"NAME", "VERSION", "SET", "BY", "VALUE"},
	cells: func(s setting.Info, now time.Time) []string {
		return []string{plain(s.Name), strconv.FormatInt(s.Number, 10), since(s.At, now), orDash(plain(s.By)), valueCell(s.Version)}
	},
	text: settingText,
	list: kinds.Settings.List,
	get:  kinds.Settings.Get,
	watch: func(ctx context.Context, c *recipes.Client, name string) iter.Seq2[setting.Info, error] {
		return func(yield func(setting.Info, error) bool) {
			told := int64(-1)
			for now, err := range setting.New[json.RawMessage](c, name, nil).Watch(ctx) {
				switch {
				case errors.Is(err, recipes.ErrName):
					yield(setting.Info{}, err)
					return
				case err != nil && now.Number == 0, now.Number == told: // the value is not known yet, or only whether it is stale has changed
					continue
				}
				if told = now.Number; !yield(setting.Info{Name: name, Version: now}, nil) {
					return
				}
			}
			if err := ctx.Err(); err != nil {
				yield(setting.Info{}, err)
			}
		}
	},
}

func settingText(s setting.Info, now time.Time) string {
	switch {
	case s.Number == 0:
		return plain(s.Name) + " was never set"
	case s.Deleted:
		return fmt.Sprintf("%s was deleted by version %d, %s ago", plain(s.Name), s.Number, since(s.At, now))
	}
	text := fmt.Sprintf("%s is at version %d: %s", plain(s.Name), s.Number, valueCell(s.Version))
	text += fmt.Sprintf("\n\nset %s ago by %s\n\n%s", since(s.At, now), orDash(plain(s.By)), valueText(s.Value))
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
	var b bytes.Buffer
	json.Indent(&b, v, "", "  ") // cannot fail: v is valid JSON
	return unescaped.Replace(b.String()) + "\n"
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
