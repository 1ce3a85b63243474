package command_test

import (
	"bufio"
	"context"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/quorate/quorate/cmd/peer/command"
	"github.com/quorate/quorate/node/nodetest"
)

// The port of election stand reports the leader to local programs, rejects cross-site requests, and has no other route.
func TestStandPort(t *testing.T) {
	n := nodetest.New(t)
	ctx, cancel := context.WithCancel(t.Context())
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	app, _, _ := acme()
	app.ErrWriter = w
	code := make(chan int, 1)
	go func() {
		defer w.Close()
		code <- command.Run(ctx, app, []string{
			"acme", "cluster", "election", "stand", "a/b", "--http", "localhost:0", "--value", "<box1>", "--host",
			"elector", "--socket", n.Socket(),
		})
	}()
	output := bufio.NewScanner(r)
	url := ""
	for output.Scan() && !strings.Contains(output.Text(), "leading") {
		_, rest, _ := strings.Cut(output.Text(), "http://")
		url, _, _ = strings.Cut(rest, " ")
	}
	_, port, _ := strings.Cut(url, ":")
	for _, c := range []struct {
		method, path, host, origin, site string
		want                             int
	}{
		{"GET", "/", "", "", "", 200},
		{"GET", "/", "localhost:" + port, "", "", 200},
		{"GET", "/", "elector:" + port, "", "", 200},
		{"HEAD", "/", "", "", "", 200},
		{"GET", "/v1/status", "", "", "", 404},
		{"GET", "/v1/elections/other/leader", "", "", "", 404},
		{"GET", "/../status", "", "", "", 404},
		{"POST", "/", "", "", "", 405},
		{"PUT", "/v1/settings/x", "", "", "", 405},
		{"GET", "/", "evil.example:" + port, "", "", 421},
		{"GET", "/", "", "https://evil.example", "cross-site", 403},
		{"GET", "/", "", "http://localhost:3000", "same-site", 403},
	} {
		req, err := http.NewRequestWithContext(ctx, c.method, "http://"+url+c.path, nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Host = c.host
		for k, v := range map[string]string{"Origin": c.origin, "Sec-Fetch-Site": c.site} {
			if v != "" {
				req.Header.Set(k, v)
			}
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(resp.Body)
		resp.Body.Close()
		if resp.StatusCode != c.want || (c.method == "GET" && (string(body) == "{\"name\":\"<box1>\"}\n") != (c.want == 200)) {
			t.Errorf("%+v: %s %s", c, resp.Status, body)
		}
	}
	http.DefaultClient.CloseIdleConnections()

	// The candidate resigns on exit, without waiting for its lease to expire.
	cancel()
	io.Copy(io.Discard, r)
	if got := <-code; got != 130 {
		t.Errorf("exited with %d", got)
	}
	if info, err := n.Election("a/b").Info(t.Context()); err != nil || info.Leader != nil {
		t.Errorf("the leader after the command's end: %+v, %v", info.Leader, err)
	}
}

func TestStandAddress(t *testing.T) {
	for _, addr := range []string{"", "localhost", "localhost:http", "10.0.0.1:99999", "https://localhost:4040"} {
		app, _, errs := acme()
		if code := command.Run(t.Context(), app, []string{"acme", "cluster", "election", "stand", "x", "--http=" + addr}); code != 2 ||
			!strings.Contains(errs.String(), "--http is") {
			t.Errorf("%q: %d %s", addr, code, errs)
		}
	}
}
