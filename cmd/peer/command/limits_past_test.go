package command

import (
	"archive/tar"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/web"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// Each refusal must come within these caps. The time leaves room for a busy machine. The memory is all
// that the process allocates meanwhile.
const (
	refusalTime   = 30 * time.Second
	refusalMemory = 64 << 20
)

// TestPastEachLimit is not parallel, since it counts the allocations of the whole process.
func TestPastEachLimit(t *testing.T) {
	w, source := &limitEnv{n: nodetest.New(t)}, constants{}
	for _, l := range limits {
		if l.past == nil {
			continue
		}
		t.Run(l.source, func(t *testing.T) {
			n := source.number(t, l.source)
			w.t = t
			w.resetBudget()
			output := l.past(w, int(n))
			if spent := allocated() - w.before; spent > refusalMemory {
				t.Errorf("the refusal took %d MiB", spent>>20)
			}
			if !regexp.MustCompile(fmt.Sprintf(`\b(%d|%s)\b`, n, l.unit.text(n))).MatchString(output) {
				t.Errorf("the refusal does not name the limit, %s: %.500s", l.unit.text(n), output)
			}
		})
	}
}

func allocated() uint64 {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.TotalAlloc
}

// A limitEnv is a node that receives oversized input.
type limitEnv struct {
	t      *testing.T
	n      *node.Node
	ctx    context.Context
	before uint64
}

// resetBudget restarts the time and memory budgets.
func (w *limitEnv) resetBudget() {
	ctx, cancel := context.WithTimeout(w.t.Context(), refusalTime)
	w.t.Cleanup(cancel)
	w.ctx, w.before = ctx, allocated()
}

func (w *limitEnv) send(ctx context.Context, request, body string) (*http.Response, error) {
	method, path, _ := strings.Cut(request, " ")
	r, err := http.NewRequestWithContext(ctx, strings.Replace(method, "FOLLOW", "GET", 1), "http://node/v1/"+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	if method == "FOLLOW" {
		r.Header.Set("Accept", "text/event-stream")
	}
	return web.UnixTransport(w.n.Socket()).RoundTrip(r)
}

// wantRejected sends the requests, which must all get the given status. It returns the last response.
func (w *limitEnv) wantRejected(status int, body string, requests ...string) (response string) {
	for _, request := range requests {
		r, err := w.send(w.ctx, request, body)
		if err != nil {
			w.t.Fatalf("%.60s: %v", request, err)
		}
		b, _ := io.ReadAll(r.Body)
		r.Body.Close()
		response = string(b)
		if r.StatusCode != status {
			w.t.Errorf("%.60s: %d, want %d: %.300s", request, r.StatusCode, status, response)
		}
	}
	return response
}

// saturate keeps n such requests open, and sends one more.
func (w *limitEnv) saturate(n int, request string) string {
	var all sync.WaitGroup
	for range n {
		all.Go(func() {
			r, err := w.send(w.t.Context(), request, "")
			if err != nil {
				w.t.Error(err)
				return
			}
			w.t.Cleanup(func() { r.Body.Close() })
			if r.StatusCode != http.StatusOK {
				w.t.Errorf("within the limit: %s", r.Status)
			}
		})
	}
	all.Wait()
	w.resetBudget()
	return w.wantRejected(503, "", request)
}

func xs(n int) string { return strings.Repeat("x", n) }

// quoted returns n bytes of JSON.
func quoted(n int) string { return `"` + xs(n-2) + `"` }

func pastName(w *limitEnv, n int) string {
	return w.wantRejected(400, "1", "POST queues/q/items?key="+xs(n+1), "PUT settings/"+xs(n+1), "POST topics/"+xs(n+1)+"/messages", "GET locks/"+xs(n+1))
}

func pastDepth(w *limitEnv, n int) string {
	var deep any = 0
	for range n + 1 {
		deep = []any{deep}
	}
	_, item := recipes.NewQueue[any](w.n, "q").Enqueue(w.ctx, deep)
	_, message := recipes.NewTopic[any](w.n, "t").Publish(w.ctx, deep)
	if item == nil || message == nil {
		w.t.Errorf("in Go: %v, %v", item, message)
	}
	return w.wantRejected(400, strings.Repeat("[", n+1)+strings.Repeat("]", n+1), "POST queues/q/items", "POST topics/t/messages", "PUT settings/s")
}

func pastWrite(w *limitEnv, n int) string {
	return w.wantRejected(413, quoted(n+1), "POST topics/t/messages", "POST queues/q/items")
}

func pastKey(w *limitEnv, n int) string  { return w.wantRejected(413, xs(n+1), "PUT keys/k") }
func pastBody(w *limitEnv, n int) string { return w.wantRejected(413, quoted(n+1), "PUT settings/s") }
func pastSetting(w *limitEnv, n int) string {
	return w.wantRejected(400, quoted(n+1), "PUT settings/s")
}
func pastStreams(w *limitEnv, n int) string { return w.saturate(n, "FOLLOW settings/s") }
func pastHolds(w *limitEnv, n int) string   { return w.saturate(n, "POST locks/l") }

func pastMinTTL(w *limitEnv, _ int) string {
	return w.wantRejected(400, "", fmt.Sprint("PUT keys/k?ttl=", recipes.MinTTL-time.Millisecond))
}

func pastKeyTTL(w *limitEnv, _ int) string { return w.wantRejected(400, "", "PUT keys/k?ttl=876001h") }

func pastCandidate(w *limitEnv, n int) string {
	_, err := w.n.Recipes().Election("e").Campaign(w.ctx, xs(n+1))
	return fmt.Sprint(err)
}

func pastInstance(w *limitEnv, n int) string {
	return w.wantRejected(400, `{"addr":"-","metadata":{"a":`+quoted(n)+`}}`, "POST services/web")
}

func pastWeight(w *limitEnv, n int) string {
	return w.wantRejected(400, fmt.Sprintf(`{"addr":"-","weight":%d}`, n+1), "POST services/web")
}

func pastAfter(w *limitEnv, n int) string {
	return w.wantRejected(400, "1", "POST queues/q/items?after=a"+strings.Repeat(",a", n))
}

func pastTopicBound(w *limitEnv, n int) string {
	_, err := recipes.NewTopic[int](w.n, "t", recipes.TopicOptions{Bound: n + 1}).Publish(w.ctx, 1)
	return fmt.Sprint(err)
}

func pastTopicBytes(w *limitEnv, n int) string {
	_, err := recipes.NewTopic[int](w.n, "t", recipes.TopicOptions{Bytes: n + 1}).Publish(w.ctx, 1)
	return fmt.Sprint(err)
}

func pastPath(w *limitEnv, n int) string {
	return w.wantRejected(400, "1", "GET topics/t/messages?only="+xs(n+1), "POST topics/t/messages?path="+xs(n+1))
}

func pastMessages(w *limitEnv, n int) string {
	return w.wantRejected(400, "", fmt.Sprint("GET topics/t/messages?max=", n+1))
}

func pastConsumer(w *limitEnv, n int) string {
	return w.wantRejected(400, "", fmt.Sprint("POST queues/q/consumers?max=", n+1))
}

func pastFileName(w *limitEnv, n int) string { return w.putFile(xs(n + 1)) }
func pastFilePath(w *limitEnv, n int) string { return w.putFile(strings.Repeat("x/", n/2) + "x") }

func (w *limitEnv) putFile(name string) string {
	var b strings.Builder
	files := tar.NewWriter(&b)
	files.WriteHeader(&tar.Header{Name: name, Mode: 0o644})
	files.Close()
	return w.wantRejected(400, b.String(), "PUT files/f")
}

// check returns the output of config check for a file.
func (w *limitEnv) check(text string) string {
	file, app := filepath.Join(w.t.TempDir(), "peer.yaml"), App()
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		w.t.Fatal(err)
	}
	var output strings.Builder
	app.Writer, app.ErrWriter = &output, &output
	if code := Run(w.ctx, app, []string{"peer", "config", "check", "--config", file}); code != codeConfig {
		w.t.Errorf("exit code %d: %s", code, &output)
	}
	return output.String()
}

func pastConfig(w *limitEnv, n int) string { return w.check("#" + xs(n)) }
func pastSocket(w *limitEnv, n int) string { return w.check("name: a\nsocket: /" + xs(n)) }

func pastMinQuota(w *limitEnv, n int) string {
	return w.check(fmt.Sprintf("apps: {a: {quota: %d}}", n-1))
}

func pastVoters(w *limitEnv, n int) string {
	return w.check(fmt.Sprintf("{cluster: a, join: [127.0.0.1], voters: %d}", n+1))
}
