package listen_test

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/listen"
)

const childEnv = "QUORATE_FREEPORT_TEST_CHILD"

// TestMain doubles as another test process, which takes blocks and keeps them.
func TestMain(m *testing.M) {
	if os.Getenv(childEnv) == "" {
		os.Exit(m.Run())
	}
	for range blocks {
		port, _, err := listen.ReservePorts(size)
		if err != nil {
			fmt.Println(err)
			os.Exit(1)
		}
		fmt.Println(port)
	}
	os.Stdin.Read(make([]byte, 1)) // until the parent is done
}

const (
	blocks    = 40
	size      = 10
	processes = 3
)

// Port blocks reserved by different processes never overlap. Without coordination, about a dozen of these would.
func TestBlocksAreExclusive(t *testing.T) {
	given := map[int]string{}
	take := func(who string, port int) {
		for p := port; p < port+size; p++ {
			if other, taken := given[p]; taken {
				t.Fatalf("port %d was given to %s and %s", p, other, who)
			}
			given[p] = who
		}
	}
	var outs []*bufio.Scanner
	for range processes {
		cmd := exec.Command(os.Args[0])
		cmd.Env = append(os.Environ(), childEnv+"=1")
		in, err := cmd.StdinPipe()
		if err != nil {
			t.Fatal(err)
		}
		out, err := cmd.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		defer func() {
			in.Close()
			cmd.Wait()
		}()
		outs = append(outs, bufio.NewScanner(out))
	}
	for i, out := range outs {
		for range blocks {
			if !out.Scan() {
				t.Fatalf("process %d ended", i)
			}
			port, err := strconv.Atoi(strings.TrimSpace(out.Text()))
			if err != nil {
				t.Fatal(out.Text())
			}
			take(fmt.Sprint("process ", i), port)
		}
	}
	for range 10 {
		port, release, err := listen.ReservePorts(size)
		if err != nil {
			t.Fatal(err)
		}
		take("this process", port)
		t.Cleanup(release)
	}
}
