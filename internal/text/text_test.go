package text_test

import (
	"testing"
	"time"

	"github.com/quorate/quorate/internal/text"
)

func TestTruncateAndSanitize(t *testing.T) {
	for i, tt := range []struct{ got, want string }{
		{text.Truncate("aäb", 2), "a"},
		{text.Truncate("a\xffb", 9), "ab"},
		{text.Shorten("aäb", 4), "aäb"},
		{text.Shorten("aäb", 2), "a…"},
		{text.ShortenRunes("aäb", 3), "aäb"},
		{text.ShortenRunes("aäb", 2), "aä…"},
		{text.ReplaceUnprintable("ä \x1b\n", '?'), "ä ??"},
		{text.Escape(`ä "b"`), `ä "b"`},
		{text.Escape("ä\x1b\xff"), `ä\x1b\xff`},
	} {
		if tt.got != tt.want {
			t.Errorf("row %d: %q, want %q", i, tt.got, tt.want)
		}
	}
	for s, want := range map[string]bool{"": true, "ä b": true, "a\n": false, "\xff": false, "\u202e": false} {
		if text.IsPrintable(s) != want {
			t.Errorf("IsPrintable(%q) is not %v", s, want)
		}
	}
}

func TestDuration(t *testing.T) {
	for d, want := range map[time.Duration]string{
		time.Minute - 1: "59 s", time.Hour - 1: "59 min", 48*time.Hour - 1: "47 h 59 min", 71 * time.Hour: "2 days",
	} {
		if got := text.Duration(d); got != want {
			t.Errorf("%v: %s, want %s", d, got, want)
		}
	}
}

func TestDecodeBOM(t *testing.T) {
	for s, want := range map[string]string{
		"": "", "a": "a", "\ufeffä": "ä", "\xff\xfea\x00\xe4\x00": "aä", "\xfe\xff\x00a": "a", "\xff\xfea": "\ufffd", "a\x00b\x00": "a\x00b\x00",
	} {
		if got := text.DecodeBOM(s); got != want {
			t.Errorf("%q: %q, want %q", s, got, want)
		}
	}
}
