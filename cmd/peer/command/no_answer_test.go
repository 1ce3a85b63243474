package command

import (
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/cmd/peer/internal/cmdline"
)

// A renamed command or flag would silently exit with 3 at a timeout again.
func TestQuestionsExist(t *testing.T) {
	for words, flag := range questions {
		cmd := &cli.Command{Subcommands: Commands()}
		for word := range strings.FieldsSeq(words) {
			i := slices.IndexFunc(cmd.Subcommands, func(c *cli.Command) bool { return c.Name == word })
			if i < 0 {
				t.Fatalf("there is no command %q", words)
			}
			cmd = cmd.Subcommands[i]
		}
		if flag != "" && cmdline.FlagOf(cmd.Flags, flag) == nil {
			t.Errorf("%q has no flag --%s", words, flag)
		}
	}
}
