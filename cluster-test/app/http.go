package app

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/internal/web"
)

// A caller uses the node as a program in another language does: by HTTP on the control socket, and by the
// rules of docs/http.md alone.
type caller struct {
	*app
	client *http.Client
}

func newCaller(a *app) caller {
	return caller{a, &http.Client{Transport: web.UnixTransport(a.node.Socket())}}
}

// A line is one line of a long-lived answer.
type line struct {
	Event, Hold, Code, Why string
	Fence                  int64
	From, Until            float64
	Attempt                int64
	Key, Value             string
}

// A refusal is an answer with a status that says no.
type refusal struct {
	status int
	text   string
}

func (r *refusal) Error() string { return fmt.Sprint(r.status, " ", r.text) }

func (c caller) send(ctx context.Context, method, path, body string, header http.Header) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, method, "http://localhost"+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	if header != nil {
		req.Header = header
	}
	r, err := c.client.Do(req)
	if err != nil {
		return nil, err
	}
	if r.StatusCode >= 300 {
		defer r.Body.Close()
		text, _ := io.ReadAll(r.Body)
		return nil, &refusal{r.StatusCode, strings.Join(strings.Fields(string(text)), " ")}
	}
	return r.Body, nil
}

// ask sends a short request.
func (c caller) ask(ctx context.Context, method, path, body string, header http.Header) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	answer, err := c.send(ctx, method, path, body, header)
	if err != nil {
		return err
	}
	defer answer.Close()
	_, err = io.Copy(io.Discard, answer)
	return err
}

// follow sends a POST, and gives each line of the answer to read, until read returns false.
func (c caller) follow(ctx context.Context, path string, read func(line) bool) error {
	answer, err := c.send(ctx, http.MethodPost, path, "", nil)
	if err != nil {
		return err
	}
	defer answer.Close()
	lines := bufio.NewScanner(answer)
	for lines.Scan() {
		var l line
		if err := json.Unmarshal(lines.Bytes(), &l); err != nil {
			return err
		}
		if !read(l) {
			break
		}
	}
	return lines.Err()
}

// answered reads from an answer whether the request took effect. A status that no fault explains is
// Wrong.
func answered(err error) (history.Result, string) {
	r, refused := err.(*refusal)
	switch {
	case err == nil:
		return history.OK, ""
	case refused && r.status == http.StatusServiceUnavailable && strings.Contains(r.text, `"code": "busy"`):
		return history.No, err.Error()
	case !refused, r.status == http.StatusServiceUnavailable, r.status == http.StatusInsufficientStorage:
		return history.Unknown, err.Error()
	case r.status == http.StatusConflict, r.status == http.StatusGone:
		return history.No, err.Error()
	}
	return history.Wrong, err.Error()
}
