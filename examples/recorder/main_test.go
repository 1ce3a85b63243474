//go:build full

package main

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/listen"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// asProgram is the environment variable that makes the test's binary the recorder.
const asProgram = "RECORDER_TEST_PROGRAM"

func TestMain(m *testing.M) {
	if os.Getenv(asProgram) != "" {
		main()
		return
	}
	os.Exit(m.Run())
}

// A machine is one recorder process.
type machine struct {
	t         *testing.T
	name, log string
	args      []string
	cmd       *exec.Cmd
	url       string
}

func check[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func (m *machine) start() {
	out := check(os.Create(m.log))
	defer out.Close()
	m.cmd = exec.Command(os.Args[0], m.args...)
	m.cmd.Env, m.cmd.Stderr = append(os.Environ(), asProgram+"=1"), out
	check(0, m.cmd.Start())
	m.t.Cleanup(m.kill)
	m.await("it listens", func() bool {
		m.url = regexp.MustCompile(`http://\S+/cameras`).FindString(m.output())
		return m.url != ""
	})
}

func (m *machine) kill() {
	m.cmd.Process.Kill()
	m.cmd.Wait()
}

func (m *machine) output() string { return string(check(os.ReadFile(m.log))) }

func (m *machine) await(what string, holds func() bool) {
	m.t.Helper()
	for began := time.Now(); !holds(); time.Sleep(50 * time.Millisecond) {
		if time.Since(began) > 2*time.Minute {
			m.t.Fatalf("%s: it never holds that %s:\n%s", m.name, what, m.output())
		}
	}
}

// recording returns the URL of each camera that the process records now.
func (m *machine) recording() map[string]string {
	urls := map[string]string{}
	for _, line := range regexp.MustCompile(`(?:recording|stopped) "(.*?)"(?: from "(.*)")?\n`).FindAllStringSubmatch(m.output(), -1) {
		if urls[line[1]] = line[2]; line[2] == "" {
			delete(urls, line[1])
		}
	}
	return urls
}

func (m *machine) request(method, path, body string) (status int, response []byte) {
	r := check(http.DefaultClient.Do(check(http.NewRequest(method, m.url+path, strings.NewReader(body)))))
	defer r.Body.Close()
	return r.StatusCode, check(io.ReadAll(r.Body))
}

// edit repeats a request until it succeeds, since a busy machine can exceed the API's timeout.
func (m *machine) edit(method, id, body string) {
	m.t.Helper()
	m.await("it takes an edit", func() bool {
		status, _ := m.request(method, "/"+id, body)
		return status == http.StatusNoContent
	})
}

func (m *machine) list(query string, stale bool) (list cameraList) {
	m.t.Helper()
	m.await(fmt.Sprint("its list has stale=", stale), func() bool {
		list = cameraList{}
		status, body := m.request("GET", "?"+query, "")
		return status == http.StatusOK && json.Unmarshal(body, &list) == nil && list.Stale == stale
	})
	return list
}

func startMachines(t *testing.T) (all []*machine) {
	dir := check(os.MkdirTemp("", "q")) // a socket's path has at most 107 bytes
	t.Cleanup(func() { os.RemoveAll(dir) })
	secret := filepath.Join(dir, "secret")
	check(0, os.WriteFile(secret, []byte(node.NewSecret()), 0o600))
	port, release, err := listen.ReservePorts(9)
	check(0, err)
	t.Cleanup(release)
	join := fmt.Sprintf("127.0.0.1:%d,127.0.0.1:%d,127.0.0.1:%d", port, port+3, port+6)
	for i := range 3 {
		name := fmt.Sprint("box", i+1)
		all = append(all, &machine{t: t, name: name, log: filepath.Join(dir, name+".log"), args: []string{
			"-name", name, "-listen", "localhost:0", "-join", join, "-port", fmt.Sprint(port + 3*i), "-data", filepath.Join(dir, name), "-secret", secret,
		}})
		all[i].start()
	}
	return all
}

// awaitShared waits until each machine records some cameras, and each camera is recorded once.
func awaitShared(machines []*machine, want map[string]string) {
	machines[0].t.Helper()
	machines[0].await("the machines share the cameras", func() bool {
		got, count := map[string]string{}, 0
		for _, m := range machines {
			own := m.recording()
			if len(own) == 0 {
				return false
			}
			maps.Copy(got, own)
			count += len(own)
		}
		return count == len(want) && maps.Equal(got, want)
	})
}

func TestRecordingOutlastsTwoMachines(t *testing.T) {
	testenv.Long(t)
	all, urls := startMachines(t), map[string]string{}
	put := func(m *machine, id, site, url string) {
		m.edit("PUT", id, fmt.Sprintf(`{"site":%q,"url":%q}`, site, url))
		urls[id] = url
	}
	var atHQ []string // newest first
	for i := range 45 {
		id, site := fmt.Sprint("c", i), "lab"
		if i%3 != 0 {
			site, atHQ = "hq", slices.Insert(atHQ, 0, id)
		}
		put(all[i%3], id, site, "rtsp://"+id)
	}

	first := all[0].list("site=hq", false)
	second := all[1].list("site=hq&cursor="+first.Next, false)
	var listed []string
	for _, row := range slices.Concat(first.Rows, second.Rows) {
		listed = append(listed, row.Key)
	}
	if !slices.Equal(listed, atHQ) || len(first.Rows) != pageSize || first.Total != len(atHQ) || second.Next != "" {
		t.Errorf("got %v of %d, and the cursor %q; want %v", listed, first.Total, second.Next, atHQ)
	}
	for _, bad := range [][3]string{{"GET", "?cursor=c1", ""}, {"PUT", "/c1", `{"site":"hq","uri":"x"}`}} {
		if status, body := all[0].request(bad[0], bad[1], bad[2]); status != http.StatusBadRequest {
			t.Errorf("%q: got %d %s", bad, status, body)
		}
	}
	awaitShared(all, urls)

	all[2].kill()
	put(all[0], "c1", "hq", "rtsp://moved")
	all[1].edit("DELETE", "c2", "")
	delete(urls, "c2")
	awaitShared(all[:2], urls)

	survivor := all[0]
	var own map[string]string
	survivor.await("it records the cameras that name it", func() bool {
		own = survivor.recording()
		return survivor.list("machine=box1", false).Total == len(own)
	})
	stops, losses := strings.Count(survivor.output(), `stopped "`), strings.Count(survivor.output(), "session lost")
	all[1].kill()
	survivor.await("it has lost its locks", func() bool { return strings.Count(survivor.output(), "session lost") > losses })
	if list := survivor.list("machine=box1", true); list.Total != len(own) {
		t.Errorf("without quorum it lists %d cameras, want %d", list.Total, len(own))
	}
	if status, body := survivor.request("DELETE", "/c1", ""); status != http.StatusServiceUnavailable {
		t.Errorf("an edit without quorum: got %d %s", status, body)
	}
	if output := survivor.output(); strings.Count(output, `stopped "`) != stops {
		t.Errorf("a recording has stopped without quorum:\n%s", output)
	}

	survivor.kill()
	survivor.start()
	survivor.await("it resumes without quorum", func() bool { return maps.Equal(survivor.recording(), own) })
	check(0, survivor.cmd.Process.Signal(syscall.SIGTERM))
	if err := survivor.cmd.Wait(); err != nil || len(survivor.recording()) > 0 {
		t.Errorf("it has exited with %v:\n%s", err, survivor.output())
	}
}
