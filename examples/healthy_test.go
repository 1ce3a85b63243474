//go:build full

package examples_test

import (
	"encoding/json"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/quorate/quorate/examples/internal/site"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// The examples are processes, so their ten minutes are real ones.
func TestHealthySiteShowsNoUndoneWork(t *testing.T) {
	if !testenv.All() {
		t.Skip("it takes ten minutes: QUORATE_TESTS=all runs it")
	}
	t.Parallel()
	docs, err := filepath.Abs("../docs")
	if err != nil {
		t.Fatal(err)
	}
	onAll := [][]string{{"batch"}, {"build"}, {"config-center"}, {"export"}, {"failover"}, {"index-build", docs}, {"leader-jobs"}, {"log-collectors"}, {"workqueue"}}
	onOne := [][]string{{"squares"}, {"admin-page", "-listen", "localhost:0", "acme"}, {"service", "-listen", "localhost:0", "-data", "service"},
		{"discovery", "-replica", "ann"}, {"push-console", "-worker", "w0"}}
	var packages []string
	for _, args := range slices.Concat(onAll, onOne) {
		packages = append(packages, "./"+args[0])
	}
	s := site.New(t, packages...)
	for _, args := range onAll {
		s.StartOnAll(args[0], args[1:]...)
	}
	for _, args := range onOne {
		s.Start(0, args[0], args[1:]...)
	}
	s.Run(t, 1, "peer", "kv", "put", "/builds/v1/fixed", "yes")
	s.Run(t, 1, "peer", "kv", "put", "/logs/mail/a", "10.0.0.1:514")
	for _, args := range [][]string{{"batch", "add", "ann"}, {"build", "v1"}, {"config-center", "200"}, {"workqueue", "page1"}} {
		s.Run(t, 1, args[0], args[1:]...)
	}
	const nodes = 6 // the site's, and those of squares, admin-page and service
	site.Eventually(t, func() bool { return len(s.Sockets()) == nodes })
	for end := time.Now().Add(10 * time.Minute); time.Now().Before(end); time.Sleep(10 * time.Second) {
		for _, socket := range s.Sockets() {
			var status node.Status
			if err := json.Unmarshal([]byte(s.Run(t, 0, "peer", "status", "--socket", socket, "-o", "json")), &status); err != nil {
				t.Fatal(err)
			}
			for _, p := range status.Problems {
				if slices.Contains([]string{"work-undone", "voter-alone", "leader-flaps"}, p.Code) {
					t.Fatalf("%s: %v", socket, p)
				}
			}
		}
	}
}
