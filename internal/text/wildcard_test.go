package text

import "testing"

func TestFind(t *testing.T) {
	for text, want := range map[string]string{
		"": "", "logs": "", "c++": "", "C#": "", "a+b": "", "a->b": "", "#17": "", "sshd[12]": "", "[::1]:80": "", "search?q=1": "", "{id}": "", "a,b": "",
		"*": "*", "logs.*": "*", "web/**": "**", "box*/errors": "*", "*.log": "*",
		"logs.>": ">", ">": ">", "logs/#": "#", "logs.#.x": "#", "web/+/errors": "+",
		"box?": "?", "box??/errors": "??", "box[1-3]": "[1-3]", "{web,db}/errors": "{web,db}",
	} {
		if got := FindWildcard(text); got != want {
			t.Errorf("FindWildcard(%q) = %q, want %q", text, got, want)
		}
	}
}
