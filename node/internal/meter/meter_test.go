package meter_test

import (
	"context"
	"errors"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/quorate/quorate/node/internal/meter"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/schedule"
)

func scrape(t *testing.T, c *meter.Collector) string {
	t.Helper()
	r := prometheus.NewPedanticRegistry()
	r.MustRegister(c)
	w := httptest.NewRecorder()
	promhttp.HandlerFor(r, promhttp.HandlerOpts{}).ServeHTTP(w, httptest.NewRequest("GET", "/metrics", nil))
	if w.Code != 200 {
		t.Fatalf("%d %s", w.Code, w.Body)
	}
	return w.Body.String()
}

func TestMetrics(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		began := time.Now()
		state := meter.State{Quorum: true, Leads: true, Problems: []string{"space-low", "space-low"}, CertificateEnd: began.Add(time.Hour), DatabaseQuota: 512 << 20, DatabaseInUse: 5}
		c := &meter.Collector{Client: v.Recipes, Now: func() meter.State {
			s := state
			s.Events = map[string]uint64{"leader_changed": 2}
			return s
		}}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}

		// One holds a lock for which another waits, one item has failed for good and one is left,
		// and a job failed.
		_, err := v.Recipes().Mutex("a\xff").Lock(ctx)
		must(err)
		waits := make(chan struct{})
		go func() {
			defer close(waits)
			v.Recipes().Mutex("a\xff").Lock(ctx)
		}()
		q := recipes.NewQueue[int](v, "mail", recipes.QueueOptions{MaxAttempts: 1})
		_, err = q.Enqueue(ctx, 1)
		must(err)
		ds, err := q.Receive(ctx, 1)
		must(err)
		must(ds[0].Settle(errors.New("no such address")))
		_, err = q.Enqueue(ctx, 2, recipes.ItemOptions{Delay: time.Minute})
		must(err)
		ran := make(chan struct{})
		go func() {
			defer close(ran)
			schedule.Run(ctx, v, "report", schedule.Every(2*time.Minute), func(context.Context, *schedule.Job) error { return errors.New("no paper") })
		}()
		// A subscriber has skipped one message and gone, and its topic has dropped one that it has not had.
		topic := recipes.NewTopic[int](v, "news", recipes.TopicOptions{Bound: 2})
		_, err = topic.Publish(ctx, 0)
		must(err)
		once, stop := context.WithCancel(ctx)
		topic.Subscribe(once, "desk", func(context.Context, *recipes.Message[int]) error { stop(); return recipes.Reject("old") })
		for i := range 3 {
			_, err = topic.Publish(ctx, i)
			must(err)
		}
		v.Elapse(5 * time.Minute)

		text := scrape(t, c)
		for _, want := range []string{
			`quorate_quorum 1`, `quorate_problem{code="space-low"} 1`, `quorate_events_total{type="leader_changed"} 2`, `quorate_events_total{type="session_lost"} 0`,
			`quorate_database_in_use_bytes 5`, `quorate_lock_waiters{lock="a%FF"} 1`, `quorate_queue_items{queue="mail",state="dead"} 1`, `quorate_queue_items{queue="mail",state="ready"} 1`,
			`quorate_schedule_failed{schedule="report"} 1`, `quorate_topic_messages{topic="news"} 2`, `quorate_topic_filled_ratio{topic="news"} 1`,
			`quorate_topic_behind{subscriber="desk",topic="news"} 2`, `quorate_topic_missed_total{subscriber="desk",topic="news"} 1`,
			`quorate_topic_rejected_total{subscriber="desk",topic="news"} 1`,
		} {
			if !strings.Contains(text, "\n"+want+"\n") {
				t.Errorf("%s is not in\n%s", want, text)
			}
		}
		if !strings.Contains(text, `quorate_queue_oldest_timestamp_seconds{queue="mail"} 9.4668486`) { // one minute after the start of virtual time
			t.Errorf("since when an item waits: %s", text)
		}

		// Without a majority the node tells what it knows, soon.
		v.LoseLeader(time.Minute)
		v.Elapse(time.Second)
		before := time.Now()
		if text := scrape(t, c); !strings.Contains(text, "quorate_quorum 1") || strings.Contains(text, "quorate_queue_items") || time.Since(before) > 3*time.Second {
			t.Errorf("without a majority, after %v: %s", time.Since(before), text)
		}
		// A follower leaves the cluster's figures to the leader.
		v.Elapse(time.Minute)
		if state.Leads = false; strings.Contains(scrape(t, c), "quorate_queue_items") {
			t.Error("a follower tells of queues")
		}
		cancel()
		<-waits
		<-ran
	})
}

// The alarms, and the page about them, name no metric that there is not, and leave none out.
func TestAlertsPage(t *testing.T) {
	t.Parallel()
	text := ""
	for _, name := range []string{"alerts.md", "alerts.yml"} {
		b, err := os.ReadFile("../../../docs/" + name)
		if err != nil {
			t.Fatal(err)
		}
		text += string(b)
	}
	metric, served := regexp.MustCompile(`quorate_[a-z_]*[a-z]`), map[string]bool{}
	ch := make(chan *prometheus.Desc, 100)
	(&meter.Collector{}).Describe(ch)
	close(ch)
	for d := range ch {
		name := metric.FindString(d.String())
		if served[name] = true; !strings.Contains(text, name) {
			t.Errorf("nothing is said of %s", name)
		}
	}
	for _, name := range metric.FindAllString(text, -1) {
		if !served[name] {
			t.Errorf("%s is not served", name)
		}
	}
	alarms := regexp.MustCompile(`alert: (\w+)`).FindAllStringSubmatch(text, -1)
	for _, a := range alarms {
		if !strings.Contains(text, "| `"+a[1]+"` |") {
			t.Errorf("the page does not explain %s", a[1])
		}
	}
	if len(alarms) < 10 {
		t.Errorf("%d alarms", len(alarms))
	}
}
