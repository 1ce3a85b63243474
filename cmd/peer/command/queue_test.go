package command_test

import (
	"errors"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/quorate/quorate/cmd/peer/command"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// A slow producer does not use up --timeout: the node, absent here, is contacted only after stdin has been read.
func TestEnqueueAfterStdin(t *testing.T) {
	app, _, errs := acme()
	app.Reader = iotest.ErrReader(errors.New("cut off"))
	command.Run(t.Context(), app, []string{"acme", "cluster", "queue", "enqueue", "jobs", "-", "--socket", t.TempDir() + "/none"})
	if !strings.Contains(errs.String(), "cut off") {
		t.Errorf("stdin was not read first: %s", errs)
	}
}

// File names may contain any bytes. They must be preserved exactly or rejected.
func TestEnqueueOtherBytes(t *testing.T) {
	for _, stdin := range []bool{false, true} {
		app, _, errs := acme()
		word := "caf\xe9"
		if stdin {
			app.Reader, word = strings.NewReader("a\n"+word+"\n"), "-"
		}
		command.Run(t.Context(), app, []string{"acme", "cluster", "queue", "enqueue", "jobs", word, "--socket", t.TempDir() + "/none"})
		if !strings.Contains(errs.String(), `the item "caf\xe9" is not UTF-8`) {
			t.Errorf("it was not refused: %s", errs)
		}
	}
}

// The input may be a file without newlines, such as an image.
func TestEnqueueLongLine(t *testing.T) {
	app, _, errs := acme()
	app.Reader = strings.NewReader("a\nb\n" + strings.Repeat("x", 2<<20))
	command.Run(t.Context(), app, []string{"acme", "cluster", "queue", "enqueue", "jobs", "-", "--socket", t.TempDir() + "/none"})
	if !strings.Contains(errs.String(), "line 3 is too large") || !strings.Contains(errs.String(), "do: keep it in a file") {
		t.Errorf("output: %s", errs)
	}
}

// An application can enqueue in bulk, limit its queue and report progress, and the commands show all of it.
func TestQueueLimitAndProgress(t *testing.T) {
	t.Parallel()
	n, ctx := nodetest.New(t, node.Config{Apps: []node.App{{Name: "shop"}}}), t.Context()
	socket := filepath.Join(filepath.Dir(n.Socket()), "apps", "shop", "peer.sock")
	client, err := node.Dial(ctx, socket)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close(ctx)
	prints := func(pattern string, args ...string) bool {
		app, out, errs := acme()
		if code := command.Run(ctx, app, append(append([]string{"acme", "cluster", "queue"}, args...), "--socket", socket)); code != 0 {
			t.Fatalf("%q exits with %d: %s", args, code, errs)
		}
		return regexp.MustCompile(pattern).MatchString(errs.String() + out.String())
	}
	q := recipes.NewQueue[int](client, "jobs")
	receipts, err := q.EnqueueAll(ctx, make([]int, 600))
	if err != nil || prints("not exact", "limit", "jobs", "--at-once", "2") {
		t.Fatalf("the enqueue has failed, or the limit is not exact: %v", err)
	}
	taken, err := q.Receive(ctx, 10)
	if err != nil || len(taken) != 2 {
		t.Fatalf("%d items were taken: %v", len(taken), err)
	}
	defer taken[0].Settle(nil)
	defer taken[1].Settle(nil)
	if err := taken[0].SetProgress("half"); err != nil {
		t.Fatal(err)
	}
	testenv.Eventually(t, time.Minute, "lookup prints the progress", func() bool {
		return prints(`RESULT +PROGRESS\nrunning .* "half"\n`, "lookup", "jobs", receipts[0].Ref)
	})
	if !prints(`running .* "half"\n`, "jobs", "jobs", "--values") || prints("half", "jobs", "jobs", "-o", "json") {
		t.Error("jobs does not print the progress exactly with --values")
	}
}
