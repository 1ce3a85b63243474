package advice

import (
	"os"
	"slices"
	"strings"
	"testing"
)

// Each code whose advice has a command has a scene, or a reason in unplayed.txt.
func TestEachAdviceHasAScene(t *testing.T) {
	commands := map[string]bool{} // by code
	for line := range strings.Lines(read(t, "../../internal/problem/testdata/advice.txt")) {
		code, advice, _ := strings.Cut(line, "\t")
		commands[code] = commands[code] || strings.Contains(advice, "`")
	}
	if !commands["left"] {
		t.Fatal("advice.txt has another form")
	}
	var known []string
	for _, s := range Scenes {
		known = append(known, s.Codes...)
	}
	for line := range strings.Lines(read(t, "unplayed.txt")) {
		words := strings.Fields(line)
		switch {
		case len(words) == 0 || words[0] == "#":
			continue
		case len(words) < 4:
			t.Errorf("unplayed.txt gives no reason for %s", words[0])
		case slices.Contains(known, words[0]):
			t.Errorf("%s has a scene or another line: take it out of unplayed.txt", words[0])
		case !commands[words[0]]:
			t.Errorf("the advice for %s has no command: take it out of unplayed.txt", words[0])
		}
		known = append(known, words[0])
	}
	for code, has := range commands {
		if has && !slices.Contains(known, code) {
			t.Errorf("the advice for %s has a command: give it a scene in scenes.go, or a line in unplayed.txt", code)
		}
	}
}

func read(t *testing.T, file string) string {
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
