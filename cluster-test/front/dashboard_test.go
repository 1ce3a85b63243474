package front

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/schedule"
)

// TestDashboard has a real Prometheus scrape a busy node. Each query of docs/dashboard.json must return
// a number, and the labels that its legend names.
func TestDashboard(t *testing.T) {
	t.Parallel()
	program, must := installed(t, "prometheus"), sure(t)
	var dashboard struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr, LegendFormat string }
		}
	}
	b, err := os.ReadFile("../../docs/dashboard.json")
	must(b, err)
	must(nil, json.Unmarshal(b, &dashboard))

	n := nodetest.New(t)
	scraped := httptest.NewServer(n.Handler(node.HandlerOptions{Topics: true}))
	defer scraped.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 3*patience)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	address := startPrometheus(ctx, t, &running, program, scraped.Listener.Addr().String())
	keepBusy(ctx, t, &running, n)

	asked := 0
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			query := strings.NewReplacer("$job", ".*", "$__rate_interval", "1m").Replace(target.Expr)
			for err := errors.New("not asked"); err != nil; err = answers(address, query, target.LegendFormat) {
				if errors.Is(err, errQuery) || ctx.Err() != nil {
					t.Fatalf("%s: %s: %v", panel.Title, query, err)
				}
				wait.Backoff(ctx, 1)
			}
			asked++
		}
	}
	if asked < 20 {
		t.Errorf("%d queries", asked)
	}
}

var errQuery = errors.New("the query is refused")

func answers(address, query, legend string) error {
	r, err := http.Get("http://" + address + "/api/v1/query?query=" + url.QueryEscape(query))
	if err != nil {
		return err
	}
	defer r.Body.Close()
	var answer struct {
		Error string
		Data  struct {
			Result []struct {
				Metric map[string]string
				Value  [2]any
			}
		}
	}
	if err := json.NewDecoder(r.Body).Decode(&answer); err != nil {
		return err
	}
	if r.StatusCode == http.StatusBadRequest || r.StatusCode == http.StatusUnprocessableEntity {
		return fmt.Errorf("%w: %s", errQuery, answer.Error)
	}
	for _, series := range answer.Data.Result {
		for _, label := range regexp.MustCompile(`{{(\w+)}}`).FindAllStringSubmatch(legend, -1) {
			if series.Metric[label[1]] == "" {
				return fmt.Errorf("%w: %v lacks the legend's label %s", errQuery, series.Metric, label[1])
			}
		}
		if series.Value[1] != "NaN" {
			return nil
		}
	}
	return errors.New("no number")
}

// startPrometheus returns its address. It ends with ctx.
func startPrometheus(ctx context.Context, t *testing.T, running *sync.WaitGroup, program, target string) string {
	dir, must := t.TempDir(), sure(t)
	config := fmt.Sprintf("scrape_configs: [{job_name: quorate, scrape_interval: 1s, static_configs: [{targets: [%q]}]}]\n", target)
	must(nil, os.WriteFile(filepath.Join(dir, "config.yml"), []byte(config), 0o600))
	log, err := os.Create(filepath.Join(dir, "log"))
	must(log, err)
	defer log.Close()
	cmd := exec.CommandContext(ctx, program, "--config.file=config.yml", "--storage.tsdb.path=data", "--web.listen-address=127.0.0.1:0")
	cmd.Dir, cmd.Stderr = dir, log
	must(nil, cmd.Start())
	running.Go(func() { cmd.Wait() })
	for {
		said, _ := os.ReadFile(log.Name())
		if address := regexp.MustCompile(`address=(127\.0\.0\.1:[1-9]\d*)\s`).FindSubmatch(said); address != nil {
			return string(address[1])
		}
		if !wait.Backoff(ctx, 1) {
			t.Fatalf("Prometheus says:\n%s", said)
		}
	}
}

// keepBusy uses each recipe that the dashboard shows, until ctx ends.
func keepBusy(ctx context.Context, t *testing.T, running *sync.WaitGroup, n *node.Node) {
	must := sure(t)
	q, topic := recipes.NewQueue[int](n, "jobs"), recipes.NewTopic[int](n, "news")
	must(recipes.NewQueue[int](n, "unattended").Enqueue(ctx, 1))
	must(n.Mutex("held").Lock(ctx))
	running.Go(func() { n.Mutex("held").Lock(ctx) })
	running.Go(func() { q.Consume(ctx, 1, func(context.Context, *recipes.Delivery[int]) error { return nil }) })
	running.Go(func() {
		topic.Subscribe(ctx, "desk", func(context.Context, *recipes.Message[int]) error { return nil })
	})
	running.Go(func() {
		schedule.Run(ctx, n, "tick", schedule.Every(time.Second), func(ctx context.Context, _ *schedule.Job) error {
			q.Enqueue(ctx, 1)
			topic.Publish(ctx, 1)
			return n.Mutex("lost").Do(ctx, func(ctx context.Context, h *recipes.Held) error {
				if _, err := n.Etcd().Delete(ctx, h.Key()); err == nil {
					<-ctx.Done()
				}
				return nil
			})
		})
	})
}
