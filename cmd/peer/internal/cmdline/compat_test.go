package cmdline_test

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/quorate/quorate/cmd/peer/internal/cmdline"
)

func TestAliases(t *testing.T) {
	table, err := os.ReadFile("testdata/habits.txt")
	if err != nil {
		t.Fatal(err)
	}
	rows := regexp.MustCompile(`(?m)^([^#\n].*) ([=~]) (.*)$`).FindAllStringSubmatch(string(table), -1)
	if len(rows) < 100 {
		t.Fatalf("only %d rows", len(rows))
	}
	for program, root := range map[string]cmdline.Level{"peer ": peerLevel(), "acme cluster ": acmeLevel()} {
		for _, row := range rows {
			if program != "peer " && strings.Contains(row[0], "config ") { // products do not have that command
				continue
			}
			l, err := cmdline.Parse(root, words(program+row[1]))
			got := strings.Join(slices.Concat(l.Argv, l.Operands, l.Cmd), " ")
			ok := err == nil && got == program+row[3]
			if row[2] == "~" {
				ok = strings.Contains(fmt.Sprint(err), strings.ReplaceAll(row[3], "peer ", program))
			}
			if !ok {
				t.Errorf("%s%s: got %q, %v", program, row[0], got, err)
			}
		}
	}
}

func TestMisspeltReadSuggestsNoWrite(t *testing.T) {
	root := peerLevel()
	write := regexp.MustCompile(`did you mean.* (put|set|del|delete|rm|remove|save|reset|restore|purge|limit|leave|receive)\b`)
	for _, group := range []string{"", "kv", "setting", "files", "snapshot", "queue"} {
		for _, read := range []string{"get", "ls", "list", "see", "show", "peek"} {
			for i := range read {
				for letter := range strings.SplitSeq(" a e l m p r s t u", " ") {
					for _, typed := range []string{read[:i] + letter + read[i+1:], read[:i] + letter + read[i:]} {
						_, err := cmdline.Parse(root, words("peer "+group+" "+typed))
						if write.MatchString(fmt.Sprint(err)) && typed != "ste" { // that is set, with two letters swapped
							t.Errorf("%s %s: %v", group, typed, err)
						}
					}
				}
			}
		}
	}
}
