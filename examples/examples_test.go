//go:build full

// Package examples_test runs the examples as processes, on three nodes.
package examples_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/quorate/quorate/examples/internal/site"
	"github.com/quorate/quorate/internal/testenv"
)

// A useCase starts a program's work. The function that it returns checks the outcome after the second machine is
// killed.
type useCase struct {
	name  string
	begin func(t *testing.T, s *site.Site) (end func(t *testing.T))
}

var useCases = []useCase{
	{"config-center", configCenter},
	{"batch", batch},
	{"log-collectors", logCollectors},
	{"leader-jobs", leaderJobs},
	{"workqueue", workqueue},
	{"export", export},
	{"build", buildGraph},
	{"service", service},
	{"hello", hello},
	{"squares", squares},
	{"migrate", migrate},
	{"discovery", discovery},
	{"admin-page", adminPage},
	{"mounted-cli", mountedCLI},
	{"push-console", pushConsole},
	{"index-build", indexBuild},
}

// shortCases is the number of use cases, at the end of the list, that finish quickly. They start right before the kill.
const shortCases = 2

func TestMain(m *testing.M) { os.Exit(testenv.Parallel{M: m}.Run()) }

func TestUseCases(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	var packages []string
	for _, u := range useCases {
		packages = append(packages, "./"+u.name)
	}
	dependOnSources(t)
	s := site.New(t, packages...)
	ends := make([]func(*testing.T), len(useCases))
	begin := func(i int) func(*testing.T) {
		return func(t *testing.T) { ends[i] = useCases[i].begin(t, s) }
	}
	long := len(useCases) - shortCases
	t.Run("begins", func(t *testing.T) { runInParallel(t, long, begin) })
	for i, u := range useCases[long:] {
		t.Run("begins/"+u.name, begin(long+i))
	}
	s.Kill(1)
	t.Run("goes on", func(t *testing.T) {
		runInParallel(t, len(useCases), func(i int) func(*testing.T) { return ends[i] })
	})
	s.Stop()
	s.Kill(2)
	t.Run("without a majority", func(t *testing.T) { testWithoutQuorum(t, s) })
}

// runInParallel runs one phase of the first n use cases concurrently.
func runInParallel(t *testing.T, n int, part func(i int) func(*testing.T)) {
	for i, u := range useCases[:n] {
		if do := part(i); do != nil {
			t.Run(u.name, func(t *testing.T) {
				t.Parallel()
				do(t)
			})
		}
	}
}

// dependOnSources makes the test cache depend on all sources, which this test builds but does not link.
func dependOnSources(t *testing.T) {
	err := filepath.WalkDir("..", func(path string, d fs.DirEntry, err error) error {
		if d != nil && d.IsDir() && d.Name() == ".git" {
			return filepath.SkipDir
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

// configCenter checks that all processes follow each configuration change.
func configCenter(t *testing.T, s *site.Site) func(*testing.T) {
	all := s.StartOnAll("config-center")
	expect := func(t *testing.T, what string) {
		t.Helper()
		for _, p := range all {
			p.WaitFor(t, what)
		}
	}
	expect(t, `version 0: 100 requests a second, blocked: \[\]`)
	s.Run(t, 1, "config-center", "200")
	expect(t, `version 1: 200 `)
	return func(t *testing.T) {
		all = slices.Delete(all, 1, 2)
		s.Run(t, 0, "peer", "setting", "set", "limits", `{"rps": 300, "block": ["10.9.8.7"]}`)
		expect(t, `version 2: 300 .*"10.9.8.7"`)
		s.Run(t, 0, "peer", "setting", "set", "limits", `{"rps": 0}`)
		expect(t, `going on with the last good limits: .* must be more than 0`)
		s.Run(t, 2, "peer", "setting", "rollback", "limits", "1")
		expect(t, `version 4: 200 .*\[\]`)
		s.Run(t, 0, "peer", "setting", "delete", "limits")
		expect(t, `version 5: 100 `)
	}
}

// batch checks that letters wait for the queue's condition, across a machine failure.
func batch(t *testing.T, s *site.Site) func(*testing.T) {
	all := s.StartOnAll("batch")
	sent := func(names ...string) func() bool {
		return func() bool { return slices.Equal(sortedMatches(all, "sending the letter to (.*)"), names) }
	}
	s.Run(t, 1, "batch", "add", "ann", "bob")
	return func(t *testing.T) {
		if !sent()() {
			t.Error("letters were sent before there was a reason")
		}
		s.Run(t, 0, "batch", "add", "last")
		site.Eventually(t, sent("ann", "bob", "last"), all...)
		s.Run(t, 2, "batch", "add", "c", "d", "e", "f", "g")
		site.Eventually(t, sent("ann", "bob", "c", "d", "e", "f", "g", "last"), all...)
		s.Run(t, 0, "batch", "add", "zoe")
		s.Run(t, 0, "batch", "open")
		site.Eventually(t, sent("ann", "bob", "c", "d", "e", "f", "g", "last", "zoe"), all...)
	}
}

// logCollectors checks that the sources are divided evenly among the live collectors.
func logCollectors(t *testing.T, s *site.Site) func(*testing.T) {
	all := s.StartOnAll("log-collectors")
	shared := func(machines ...string) func() bool {
		return func() bool {
			for _, p := range all {
				if len(p.Matches("collecting from"))-len(p.Matches("no longer from")) != len(machines)/len(all) {
					return false
				}
			}
			ended := sortedMatches(all, "no longer from /logs/(.*) at")
			now := sortedMatches(all, "collecting from /logs/(.*) at")
			for _, m := range ended {
				i := slices.Index(now, m)
				now = slices.Delete(now, i, i+1)
			}
			return slices.Equal(now, machines)
		}
	}
	machines := []string{"mail/a", "mail/b", "web/c", "web/d", "web/e", "web/f"}
	for _, m := range machines {
		s.Run(t, 0, "peer", "kv", "put", "/logs/"+m, "10.0.0.1:514")
	}
	site.Eventually(t, shared(machines...), all...)
	return func(t *testing.T) {
		all = slices.Delete(all, 1, 2)
		site.Eventually(t, shared(machines...), all...)
		s.Run(t, 0, "peer", "kv", "del", "/logs/mail/a")
		s.Run(t, 0, "peer", "kv", "put", "/logs/web/g", "10.0.0.9:514")
		site.Eventually(t, shared("mail/b", "web/c", "web/d", "web/e", "web/f", "web/g"), all...)
	}
}

// leaderJobs checks that each report is made once.
func leaderJobs(t *testing.T, s *site.Site) func(*testing.T) {
	all := s.StartOnAll("leader-jobs")
	reports := func(n int) func() bool {
		return func() bool { return len(sortedMatches(all, "the report of (.*)")) >= n }
	}
	site.Eventually(t, reports(1), all...)
	return func(t *testing.T) {
		all = slices.Delete(all, 1, 2)
		before := len(sortedMatches(all, "the report of (.*)"))
		site.Eventually(t, reports(before+1), all...)
		if made := sortedMatches(all, "the report of (.*)"); len(slices.Compact(slices.Clone(made))) != len(made) {
			t.Errorf("a report was made twice: %q", made)
		}
	}
}

// workqueue checks that every page is indexed despite a worker's death, and that a failed enqueue is an error.
func workqueue(t *testing.T, s *site.Site) func(*testing.T) {
	s.StartOnAll("workqueue")
	if out, err := s.Command(0, "workqueue", strings.Repeat("x", 300)).CombinedOutput(); err == nil {
		t.Errorf("a page was added that is too long: %s", out)
	}
	s.Run(t, 0, "workqueue", "page1", "page2", "page3")
	return func(t *testing.T) {
		s.Run(t, 2, "workqueue", "page3", "page4")
		site.Eventually(t, func() bool {
			return strings.Count(s.Run(t, 2, "peer", "kv", "ls", "index/"), "\n") == 4
		})
	}
}

// indexBuild checks that another builder replaces a dead one, and that all live machines get its index.
func indexBuild(t *testing.T, s *site.Site) func(*testing.T) {
	docs, err := filepath.Abs("../docs")
	if err != nil {
		t.Fatal(err)
	}
	s.Start(1, "index-build", docs).WaitFor(t, "(?s)indexing .* indexing ")
	one, other := s.Start(0, "index-build", docs), s.Start(2, "index-build", docs)
	return func(t *testing.T) { // who fetches from the dead one tries again, and then gets the next index
		const whole = `searching in index \d+, of \d{4,} words`
		one.WaitFor(t, whole)
		other.WaitFor(t, whole)
	}
}

// sortedMatches returns the matches of re in the output of all programs.
func sortedMatches(all []*site.Program, re string) (lines []string) {
	for _, p := range all {
		lines = append(lines, p.Matches(re)...)
	}
	slices.Sort(lines)
	return lines
}
