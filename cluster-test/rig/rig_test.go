package rig

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/cluster-test/app"
)

// crashArg makes the test binary a run that is killed in the middle.
const crashArg = "crash-child"

func TestMain(m *testing.M) {
	app.Main()
	if len(os.Args) > 1 && os.Args[1] == crashArg {
		crash()
	}
	os.Exit(m.Run())
}

// TestSweep: what a run has left that ended in the middle is removed by the next.
func TestSweep(t *testing.T) {
	tmp := t.TempDir()
	cmd := exec.Command(os.Args[0], crashArg)
	cmd.Env = append(os.Environ(), "TMPDIR="+tmp)
	out, err := cmd.CombinedOutput()
	var pid int
	if _, serr := fmt.Sscanf(string(out), "child %d\n", &pid); serr != nil {
		t.Fatalf("%v: %v: %s", serr, err, out)
	}
	if _, err := os.Stat(fmt.Sprintf("/proc/%d", pid)); err != nil {
		t.Fatalf("the child that should have been left is gone: %v", err)
	}
	t.Setenv("TMPDIR", tmp)
	s, left, err := NewSite()
	if err != nil {
		t.Fatal(err)
	}
	defer s.End(false)
	if len(left) != 1 || filepath.Dir(left[0]) != tmp {
		t.Errorf("swept %q, want one directory in %s", left, tmp)
	}
	for range 60_000 {
		if state := stateOf(pid); state == "" || state == "Z" {
			pid = 0
			break
		}
		time.Sleep(time.Millisecond)
	}
	if pid != 0 {
		t.Errorf("process %d is left", pid)
	}
	spaces, _ := filepath.Glob(filepath.Join(netnsDir, filepath.Base(left[0])+"*"))
	var groups []string
	for _, root := range groupRoots {
		found, _ := filepath.Glob(filepath.Join(root, filepath.Base(left[0])+"*"))
		groups = append(groups, found...)
	}
	if _, err := os.Stat(left[0]); err == nil || len(spaces) > 0 || len(groups) > 0 {
		t.Errorf("left are %s, the networks %q and the control groups %q", left[0], spaces, groups)
	}
}

// crash leaves a child that no hang-up ends, and a network, a disk and a control
// group where there can be one.
func crash() {
	s, _, err := NewSite()
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	newNetwork(s.ID, 1)
	Volume(filepath.Join(s.Dir, "data")).Mount()
	p, err := s.Start(filepath.Join(s.Dir, "log"), "sh", "-c", "trap '' HUP; echo; exec sleep 1000")
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	<-p.lines // it has set its trap
	for _, root := range groupRoots {
		if _, err := os.Stat(filepath.Join(root, "cgroup.controllers")); err == nil {
			below := filepath.Join(root, s.Name()+"-1", "below")
			os.MkdirAll(below, 0o755)
			os.WriteFile(filepath.Join(below, "cgroup.procs"), []byte(fmt.Sprint(p.cmd.Process.Pid)), 0)
		}
	}
	fmt.Println("child", p.cmd.Process.Pid)
	os.Exit(0) // without s.End
}

func stateOf(pid int) string {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return ""
	}
	return strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:]))[0]
}
