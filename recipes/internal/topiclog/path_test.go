package topiclog

import (
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"
)

var foreignPatterns = []string{
	"web.*", "web.*.errors", "web.>", "web.#", "web.+.errors", "web/box*", "web/**", "*.log", "web/box?",
	"web/box[1-3]", "{web,db}/", "web/.*", "#", ">",
}

func TestForeignPatterns(t *testing.T) {
	for _, p := range foreignPatterns {
		if why := CheckPattern(p); !strings.Contains(why, "is not a wildcard here") {
			t.Errorf("%q: %q", p, why)
		}
	}
	for _, p := range []string{"lang/c++", "lang/C#", "host/[::1]", "box1.example.org/+", "get/search?q=1", strings.Repeat("x", MaxPath)} {
		if why := CheckPattern(p); why != "" {
			t.Errorf("%q: %s", p, why)
		}
	}
	if long := strings.Repeat("x", MaxPath+1); !strings.Contains(CheckPattern(long), "1024") || !strings.Contains(CheckPath(long), "1024") {
		t.Error("a text past the limit is not rejected")
	}
}

// checkFilter requires that some path matches each accepted pattern, and compares Matches with a regular expression.
func checkFilter(t *testing.T, pattern, path string) {
	got := Matches(pattern, path)
	if pattern == "" || CheckPattern(pattern) != "" {
		return
	}
	var example, expr []string
	for part := range strings.SplitSeq(pattern, "/") {
		switch part {
		case "+":
			example, expr = append(example, "x"), append(expr, "[^/]+")
		case "": // the end
			example, expr = append(example, "x"), append(expr, ".+")
		default:
			example, expr = append(example, part), append(expr, regexp.QuoteMeta(part))
		}
	}
	if e := strings.Join(example, "/"); !Matches(pattern, e) || (len(e) <= MaxPath && CheckPath(e) != "") {
		t.Errorf("%q is accepted, and does not match a message with the path %q", pattern, e)
	}
	model, err := regexp.Compile("(?s)^" + strings.Join(expr, "/") + "$")
	if err == nil && CheckPath(path) == "" && !strings.ContainsRune(pattern, '\uFFFD') && model.MatchString(path) != got { // err: it is not UTF-8
		t.Errorf("Matches(%q, %q) = %v", pattern, path, got)
	}
}

func TestRandomFilters(t *testing.T) {
	rng, pieces := rand.New(rand.NewPCG(1, 0)), strings.Split("a|a|b|/|/|/|+|+|.|*|#|>| |\n|ä", "|")
	text := func() (s string) {
		for range rng.IntN(6) {
			s += pieces[rng.IntN(len(pieces))]
		}
		return s
	}
	for range 20_000 {
		checkFilter(t, text(), text())
	}
}

func FuzzFilters(f *testing.F) {
	for _, p := range append([]string{"", "+", "web/", "web/+/errors", "+/+/", "\xff/+", "a\x00/"}, foreignPatterns...) {
		f.Add(p, "web/box1/errors")
	}
	f.Fuzz(checkFilter)
}
