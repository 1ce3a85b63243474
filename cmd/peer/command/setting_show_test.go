package command

import (
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/recipes/setting"
)

func TestSettingShowsWhoRefuses(t *testing.T) {
	s := setting.Info{Name: "limits", RefusedBy: []setting.Refusal{{Owner: "box1:7", Why: "too low"}, {Owner: "box2:8", Why: "\x1b[2J"}}}
	s.Number, s.Value = 2, []byte("0")
	if text := settingText(s, time.Now()); !strings.Contains(text, "\nrefused by box1:7: too low\nrefused by box2:8: ") || strings.Contains(text, "\x1b") {
		t.Error(text)
	}
}
