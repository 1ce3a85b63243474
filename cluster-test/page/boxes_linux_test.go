package page

import (
	"context"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

var (
	allScenes = flag.Bool("boxes", false, "take the boxes of TestBoxes through all scenes, which takes minutes")
	inBrowser = flag.Bool("browser", true, "if false, TestBoxes sends the forms itself; then all scenes can run at once")
)

// scenes are what happens to a customer's boxes. The first one always runs.
var scenes = []struct {
	name string
	play func(*lab)
}{
	{"pair-and-restore", pairAndRestore},

	{"codes", codes},
	{"guessed", guessed},
	{"each-other", eachOther},
	{"five-boxes", fiveBoxes},
	{"other-network", otherNetwork},
	{"new-addresses", newAddresses},
	{"re-imaged", reimaged},
	{"inviter-dies", inviterDies},
	{"unpair", unpairing},
	{"one-name", oneName},

	{"burnt", burnt},
	{"burnt-and-replaced", burntAndReplaced},
	{"cable-give-up", func(l *lab) { cable(l, false) }},
	{"cable-keep", func(l *lab) { cable(l, true) }},
	{"late", late},
	{"both-take-over", bothTakeOver},
	{"third-lost", thirdLost},

	{"restore", restoring},
	{"restore-alone", restoreAlone},

	{"secret", secret},
	{"secret-by-code", secretByCode},
	{"secret-killed", secretKilled},
	{"secret-after-loss", secretAfterLoss},

	{"years", years},
}

// TestBoxes presses the buttons of examples/admin-page. It needs root and Chromium.
//
//	go test ./page -run TestBoxes -boxes -timeout 30m    all scenes; -run TestBoxes/burnt$ is one
func TestBoxes(t *testing.T) {
	if _, err := exec.LookPath("ip"); err != nil || os.Geteuid() != 0 {
		t.Skip("network namespaces take root and the program ip")
	}
	program := filepath.Join(t.TempDir(), "admin-page")
	build := exec.Command("go", "build", "-o", program, "github.com/quorate/quorate/examples/admin-page")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build admin-page: %v\n%s", err, out)
	}
	for i, s := range scenes {
		if i == 0 || *allScenes {
			t.Run(s.name, func(t *testing.T) {
				t.Parallel()
				l := newLab(t, program)
				if *inBrowser {
					l.browser = openTab(t)
				}
				s.play(l)
			})
		}
	}
}

// lock takes a lock on that box, as a program of the product would.
func (b *box) lock() *recipes.Held {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.t.Context(), patience)
	defer cancel()
	c, err := node.Dial(ctx, filepath.Join(b.data, "peer.sock"))
	if err != nil {
		b.t.Fatal(err)
	}
	b.t.Cleanup(func() { c.Close(b.t.Context()) }) // which has ended, so Close waits for no box
	held, err := c.Mutex("work").Lock(ctx)
	if err != nil {
		b.t.Fatal(err)
	}
	return held
}

func (l *lab) kept(held *recipes.Held) {
	l.t.Helper()
	if err := held.Err(); err != nil {
		l.t.Errorf("the lock is lost: %v", err)
	}
}
