package judge

import (
	"slices"
	"testing"

	"github.com/quorate/quorate/cluster-test/history"
)

// witnessed is a minute of one node, with a cause from second 5 to second 25. fails names the tries
// that fail meanwhile, and says gives the node's problems and claims at a second.
func witnessed(cause string, fails []string, says func(second int64) (code, current string)) []history.Op {
	const s = int64(1e9)
	h := []history.Op{{Process: "rig", Kind: Cause, Item: cause, Items: []string{"n1"}, Call: 5 * s, Return: 25 * s, Live: true}}
	for at := range int64(65) {
		for _, name := range []string{TryRead, TryWrite} {
			o := history.Op{Process: "n1.1", Kind: Try, Name: name, Call: at * s, Return: at*s + 2, Result: history.OK}
			if at >= 5 && at < 25 && slices.Contains(fails, name) {
				o.Result = history.No
			}
			h = append(h, o)
		}
		look := history.Op{Process: "n1.1", Kind: Said, Call: at * s, Return: at*s + 1, Item: Readyz}
		if at >= 5 {
			var code string
			if code, look.Item = says(at); code != "" {
				look.Items = []string{code}
			}
		}
		h = append(h, look)
	}
	return h
}

// between15And says code and current from the last moment at which a node may notice, until that second.
func between15And(end int64, code, current string) func(int64) (string, string) {
	return func(at int64) (string, string) {
		if at >= 15 && at < end {
			return code, current
		}
		return "", Readyz
	}
}

func TestTruth(t *testing.T) {
	both, writes := []string{TryRead, TryWrite}, []string{TryWrite}
	for name, c := range map[string]struct {
		h    []history.Op
		rule string
	}{
		"cut off":          {witnessed(NoMajority, both, between15And(25, "no-quorum", "")), ""},
		"full":             {witnessed(DiskFull, writes, between15And(54, "space-low", Readyz)), ""},
		"silent":           {witnessed(NoMajority, both, between15And(25, "", "")), "a node whose calls fail names the cause"},
		"another cause":    {witnessed(DiskFull, writes, between15And(25, "no-quorum", Readyz)), "a node whose calls fail names the cause"},
		"DNS without mark": {witnessed(NoMajority, writes, between15And(25, "no-quorum", "DNS")), "without a majority nothing passes for current"},
		"unready":          {witnessed(DiskFull, writes, between15And(25, "space-low", "")), "busy or full does not make a node unready"},
		"for ever":         {witnessed(DiskFull, writes, between15And(99, "space-low", Readyz)), "no problem outlasts its fault"},
	} {
		v := Truth(c.h)
		if len(v.Missing) > 0 || len(v.Violations) != min(len(c.rule), 1) || c.rule != "" && v.Violations[0].Rule != c.rule {
			t.Errorf("%s: %v and %v, want %q", name, v.Violations, v.Missing, c.rule)
		}
	}
	if v := Truth(witnessed(DiskFull, nil, between15And(0, "", ""))); len(v.Missing) == 0 {
		t.Error("a cause for which no call failed proves something")
	}
}

func TestRecovery(t *testing.T) {
	const s = int64(1e9)
	h := witnessed(DiskFull, []string{TryWrite}, between15And(99, "space-low", Readyz))
	for at, over := range map[int64]bool{24: false, 40: false, 64: true} {
		past := slices.DeleteFunc(slices.Clone(h), func(o history.Op) bool { return o.Call > at*s })
		if lacks := Recovery(past, []string{"n1.1"}, []string{TryRead, TryWrite}, 20*s); (lacks == "") != over {
			t.Errorf("at second %d: %q", at, lacks)
		}
	}
}

func TestAdvice(t *testing.T) {
	for rule, last := range map[string]history.Op{
		"":                                     {Kind: Cured, Result: history.OK},
		"a printed command works as it stands": {Kind: Followed, Result: history.No},
		"who follows the advice ends the problem": {Kind: Cured, Result: history.No},
	} {
		v := Advice([]history.Op{{Kind: Advised, Result: history.OK}, last})
		if len(v.Violations) != min(len(rule), 1) || rule != "" && v.Violations[0].Rule != rule {
			t.Errorf("%v, want %q", v.Violations, rule)
		}
	}
}
