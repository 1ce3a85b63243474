package api_test

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/node/nodetest"
)

// requestWithBody sends a request with a body, and returns the response with what can be read of it at once.
func (h *host) requestWithBody(method, path, body string) (int, string, func()) {
	h.t.Helper()
	c := h.dial()
	go fmt.Fprintf(c, "%s %s HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s", method, path, len(body), body)
	r, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		h.t.Errorf("%s %s: %v", method, path, err)
		return 0, "", func() {}
	}
	if r.Header.Get("Content-Type") == "application/jsonl" {
		in := bufio.NewReader(r.Body)
		text, _ := in.ReadString('\n')
		go io.Copy(io.Discard, in)
		return r.StatusCode, text, func() { c.Close() }
	}
	defer c.Close()
	text := []byte{}
	if r.ContentLength != 0 && r.StatusCode != http.StatusNoContent {
		text, _ = io.ReadAll(r.Body)
	}
	return r.StatusCode, string(text), func() {}
}

// An instance is listed while its program lives, as the program describes it.
func TestInstances(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		h := serve(t, v.Recipes, 10)
		defer h.stop()
		const web = "/v1/services/web"
		for body, want := range map[string]string{
			``: "the body is empty", `{"address": "10.0.0.1:80"}`: "unknown field", `{"id": "a"}`: "address", `[]`: "not describe an instance",
		} {
			if code, text, _ := h.requestWithBody("POST", web, body); code != 400 || !strings.Contains(text, want) || !strings.Contains(text, `"do": "`) {
				t.Errorf("POST %s: %d %s", body, code, text)
			}
		}
		code, line, end := h.requestWithBody("POST", web, `{"id": "a", "addr": "10.0.0.1:80", "metadata": {"version": "2", "old": "x"}}`)
		_, id, _ := strings.Cut(line, `"hold":"`)
		id, _, _ = strings.Cut(id, `"`)
		if code != 200 || !strings.Contains(line, `"event":"held"`) || id == "" {
			t.Fatalf("%d %s", code, line)
		}
		v.Elapse(time.Minute)
		if code, text, _ := h.requestWithBody("PATCH", "/v1/holds/"+id, `{"metadata": {"progress": "40 %", "old": null}, "not_serving": true}`); code != 204 {
			t.Errorf("PATCH: %d %s", code, text)
		}
		_, text := h.request("GET", web)
		for _, want := range []string{`"addr": "10.0.0.1:80"`, `"progress": "40 %"`, `"version": "2"`, `"not_serving": true`} {
			if !strings.Contains(text, want) {
				t.Errorf("the list lacks %s: %s", want, text)
			}
		}
		if strings.Contains(text, `"old"`) {
			t.Errorf("old is still there: %s", text)
		}
		end()
		v.Elapse(100 * time.Millisecond)
		if _, text := h.request("GET", web); strings.Contains(text, "10.0.0.1") {
			t.Errorf("a dead program is listed: %s", text)
		}
		_, line, end = h.requestWithBody("POST", web, `{"addr": "10.0.0.2:80"}`)
		defer end()
		_, other, _ := strings.Cut(line, `"hold":"`)
		other, _, _ = strings.Cut(other, `"`)
		if code, text := h.request("DELETE", "/v1/holds/"+other); code != 204 {
			t.Errorf("DELETE: %d %s", code, text)
		}
		if _, text := h.request("GET", web); strings.Contains(text, "10.0.0.2") {
			t.Errorf("it is listed after a DELETE: %s", text)
		}
		if code, text, _ := h.requestWithBody("PATCH", "/v1/holds/"+id, `{"zone": "b"}`); code != 410 {
			t.Errorf("PATCH of a former instance: %d %s", code, text)
		}
	})
}

// A setting cannot be written under a lost lock.
func TestGuardedSettings(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		h := serve(t, v.Recipes, 10)
		defer h.stop()
		c := h.acquire("/v1/locks/x")
		held := c.await("held")
		path := "/v1/holds/" + held.Hold + "/settings/active"
		if code, text, _ := h.requestWithBody("PUT", path, `"box1"`); code != 200 || !strings.Contains(text, `"version": 1`) {
			t.Errorf("while it is held: %d %s", code, text)
		}
		v.Self().Pause() // so that the node does not know yet
		if _, err := v.Server().Delete(t.Context(), "/quorate/v1/lock/x/", clientv3.WithPrefix()); err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(time.Second, v.Self().Resume)
		if code, text, _ := h.requestWithBody("PUT", path, `"box1 again"`); code != 410 || !strings.Contains(text, "you do not hold that") {
			t.Errorf("after it was lost: %d %s", code, text)
		}
		if _, text := h.request("GET", "/v1/settings/active"); !strings.Contains(text, `"version": 1`) || strings.Contains(text, "again") {
			t.Errorf("the setting is %s", text)
		}
	})
}
