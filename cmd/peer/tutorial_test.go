//go:build unix

package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/listen"
	"github.com/quorate/quorate/internal/testenv"
)

// tutorialShell initializes the reader's shell in this checkout. peer is already on the tests' PATH.
const tutorialShell = `set -e
unset GOWORK
cd ../..
go() {
	case $1 in
	install) command go list "$2" ;;
	build) command go build -buildvcs=false -ldflags='-s -w' ;;
	*) command go "$@" ;;
	esac
}
`

// TestTutorial feeds the blocks of docs/tutorial.md to one shell. Like a reader, it checks the log before it continues.
func TestTutorial(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	page, err := os.ReadFile("../../docs/tutorial.md")
	if err != nil {
		t.Fatal(err)
	}
	port, release, err := listen.ReservePorts(9)
	if err != nil {
		t.Fatal(err)
	}
	defer release()
	dir := testenv.ShortDir(t)
	local := strings.NewReplacer("7001", strconv.Itoa(port), "7011", strconv.Itoa(port+3), "7021", strconv.Itoa(port+6), "~/", dir+"/")

	out, err := os.Create(filepath.Join(dir, "out"))
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	shell := exec.Command("sh")
	shell.Stdout = out
	shell.Stderr = out
	shell.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	keys, err := shell.StdinPipe()
	if err == nil {
		err = shell.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	exited := make(chan struct{})
	go func() { defer close(exited); shell.Wait() }()
	defer func() { syscall.Kill(-shell.Process.Pid, syscall.SIGKILL); <-exited }()

	read := func(name string) string {
		b, _ := os.ReadFile(filepath.Join(dir, name)) // it may not be there yet
		return string(b)
	}
	await := func(name, pattern string) {
		t.Helper()
		re := regexp.MustCompile(pattern)
		for end := time.Now().Add(5 * time.Minute); time.Now().Before(end); {
			if re.MatchString(read(name)) {
				return
			}
			select {
			case <-exited:
				end = time.Now()
			case <-time.After(50 * time.Millisecond):
			}
		}
		t.Fatalf("%s has no %s. The shell:\n%s\nThe log:\n%s", name, pattern, read("out"), read("shop/shop.log"))
	}
	fmt.Fprint(keys, tutorialShell)
	killed := false
	for i, b := range fence.FindAllStringSubmatch(local.Replace(string(page)), -1) {
		switch b[1] {
		case "text": // output
			continue
		case "go":
			b[2] = "cat >main.go <<'END'\n" + b[2] + "END\n"
		}
		kills := strings.Contains(b[2], "kill -9")
		if kills {
			await("shop/shop.log", `(?s)leads.*shipped`)
			b[2] += "echo $leader was killed >>shop.log\n"
		}
		fmt.Fprintf(keys, "%secho block %d is done\n", b[2], i)
		await("out", fmt.Sprintf("block %d is done", i))
		if kills {
			// Only the two survivors can write after that line.
			await("shop/shop.log", `(?s)was killed.* leads\n.*shipped \S+ \(2 clerks\)`)
			killed = true
		}
	}
	if !killed {
		t.Error("no block kills the leader")
	}
	await("out", `(n\d( \(this\))? +voter[^\n]*\n){3}`)
}
