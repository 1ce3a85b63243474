//go:build full

package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/lan"
	"github.com/quorate/quorate/internal/testenv"
)

func TestMain(m *testing.M) {
	if filepath.Base(os.Args[0]) == "acme" {
		main()
	}
	os.Exit(m.Run())
}

var block = regexp.MustCompile("(?ms)^```console\n(.*?)^```\n")

// TestGuide runs the commands of docs/appliance.md in namespaces, and stands in for systemd. Each must print what the
// page shows, where … and pairing codes match anything. Unless all cases run, it stops before pairing.
func TestGuide(t *testing.T) {
	testenv.Long(t)
	page, err := os.ReadFile("../../docs/appliance.md")
	if err != nil {
		t.Fatal(err)
	}
	l, err := lan.New(4)
	if err == nil {
		_, err = exec.LookPath("curl")
		t.Cleanup(l.Close)
	}
	if err != nil {
		t.Skip(err)
	}
	s := newSite(t, l)
	typed := 0
	for section := range strings.SplitSeq(strings.ReplaceAll(string(page), "10.0.0.", "10.98.0."), "\n## ") {
		if strings.HasPrefix(section, "Pair") && !testenv.All() {
			break
		}
		if strings.HasPrefix(section, "Replace a failed machine") {
			s.stop(2, syscall.SIGKILL)
			s.runCommand(0, "acme events --since 1h", "voter-missing") // the journal leaves out what is over within seconds
		}
		for _, b := range block.FindAllStringSubmatch(section, -1) {
			for _, step := range strings.Split("\n"+b[1], "\nbox")[1:] {
				line, shown, _ := strings.Cut(step, "\n")
				s.runCommand(int(line[0]-'1'), line[len("1$ "):], shown)
				typed++
			}
		}
	}
	if typed < 3 {
		t.Errorf("only %d commands were typed", typed)
	}
}

type site struct {
	*testing.T
	lan     *lan.LAN
	dir     string
	running map[int]*exec.Cmd
	code    string // the last pairing code
}

func newSite(t *testing.T, l *lan.LAN) *site {
	s := &site{T: t, lan: l, dir: t.TempDir(), running: map[int]*exec.Cmd{}}
	self, err := os.Executable()
	if err == nil {
		err = os.Symlink(self, filepath.Join(s.dir, "acme"))
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		for box := range s.running {
			s.stop(box, syscall.SIGKILL)
		}
	})
	return s
}

// start runs a line on a box, which has a host name, a network and a /var/lib of its own.
func (s *site) start(ctx context.Context, box int, line string) (*exec.Cmd, *bytes.Buffer) {
	name, out := fmt.Sprint("box", box+1), new(bytes.Buffer)
	cmd := exec.CommandContext(ctx, "unshare", "--mount", "--uts", "sh", "-ec",
		fmt.Sprintf("mkdir -p %s; cd %[1]s; mount --bind . /var/lib; hostname %[1]s; exec %s", name, line))
	cmd.Dir = s.dir
	cmd.Stdout = out
	cmd.Stderr = out
	cmd.Env = []string{"PATH=" + s.dir + ":" + os.Getenv("PATH")}
	var err error
	s.lan.Machines[box].Do(func() { err = cmd.Start() })
	if err != nil {
		s.Fatal(err)
	}
	return cmd, out
}

func (s *site) stop(box int, how syscall.Signal) {
	if cmd := s.running[box]; cmd != nil {
		delete(s.running, box)
		cmd.Process.Signal(how)
		if err := cmd.Wait(); s.Failed() || (err != nil && how == syscall.SIGTERM) {
			s.Errorf("box%d: %v\n%s", box+1, err, cmd.Stdout)
		}
	}
}

var (
	pairingCode = regexp.MustCompile(`\b\w{4}-\w{4}-\w{4}\b`)
	gap         = regexp.MustCompile(` ?… ?`)
	// These commands are retried until they show the latest change.
	looks = regexp.MustCompile(`^(curl|ip|ss|acme (status|member ls|events))\b`)
)

func (s *site) runCommand(box int, line, shown string) {
	s.Logf("box%d$ %s", box+1, line)
	if verb, ok := strings.CutPrefix(line, "systemctl "); ok {
		s.stop(box, syscall.SIGTERM)
		if verb != "stop acme" {
			s.running[box], _ = s.start(context.Background(), box, "acme serve")
		}
		return
	}
	ctx, cancel := context.WithTimeout(s.Context(), 3*time.Minute)
	defer cancel()
	want := regexp.QuoteMeta(strings.Join(strings.Fields(pairingCode.ReplaceAllString(shown, "…")), " "))
	shows := regexp.MustCompile(gap.ReplaceAllString(want, ".*"))
	for ; ; time.Sleep(200 * time.Millisecond) {
		cmd, out := s.start(ctx, box, pairingCode.ReplaceAllString(line, s.code))
		err := cmd.Wait()
		asks := cmd.ProcessState.ExitCode() == 3 && strings.Contains(shown, "nothing is erased yet")
		if (err == nil || asks) && shows.MatchString(strings.Join(strings.Fields(out.String()), " ")) {
			s.Logf("%.3000s", out)
			if line == "acme invite" {
				s.code = pairingCode.FindString(out.String())
			}
			return
		}
		if end, _ := ctx.Deadline(); !looks.MatchString(line) || time.Until(end) < time.Minute {
			s.Fatalf("%v\n%s\nThe page shows:\n%s", err, out, shown)
		}
	}
}
