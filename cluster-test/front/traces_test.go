package front

import (
	"bufio"
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"

	"go.opentelemetry.io/otel/codes"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/quorate/quorate/internal/web"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

func sure(t *testing.T) func(any, error) {
	return func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
}

// TestTraces follows one trace with OpenTelemetry's SDK: under a lock, through a queue, to a subscriber.
func TestTraces(t *testing.T) {
	t.Parallel()
	spans, must := tracetest.NewSpanRecorder(), sure(t)
	provider := sdk.NewTracerProvider(sdk.WithSpanProcessor(spans))
	n := nodetest.New(t, node.Config{TracerProvider: provider})
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	q, topic := recipes.NewQueue[int](n, "jobs"), recipes.NewTopic[int](n, "news")

	request, root := provider.Tracer("test").Start(ctx, "request")
	must(nil, n.Mutex("a").Do(request, func(ctx context.Context, _ *recipes.Held) error {
		_, err := q.Enqueue(ctx, 1)
		return err
	}))
	root.End()
	once, stop := context.WithCancel(ctx)
	q.Consume(once, 1, func(ctx context.Context, _ *recipes.Delivery[int]) error {
		defer stop()
		_, err := topic.Publish(ctx, 1)
		return errors.Join(err, recipes.Reject("no paper"))
	})
	once, stop = context.WithCancel(ctx)
	topic.Subscribe(once, "desk", func(context.Context, *recipes.Message[int]) error { stop(); return nil })

	names, ended := map[trace.SpanID]string{}, map[string]sdk.ReadOnlySpan{}
	for _, s := range spans.Ended() {
		if s.SpanContext().TraceID() == root.SpanContext().TraceID() {
			names[s.SpanContext().SpanID()], ended[s.Name()] = s.Name(), s
		}
	}
	for name, parent := range map[string]string{"wait for lock": "request", "hold lock": "request", "process jobs": "hold lock", "process news": "process jobs"} {
		s := ended[name]
		if s == nil {
			t.Fatalf("no span %q among %v", name, names)
		}
		if got := names[s.Parent().SpanID()]; got != parent || (s.Status().Code == codes.Error) != (name == "process jobs") {
			t.Errorf("%q is under %q, with the status %v", name, got, s.Status())
		}
	}
}

// A job continues the trace of the transaction that has enqueued it.
func TestTraceOfTransaction(t *testing.T) {
	t.Parallel()
	spans, must := tracetest.NewSpanRecorder(), sure(t)
	n := nodetest.New(t, node.Config{TracerProvider: sdk.NewTracerProvider(sdk.WithSpanProcessor(spans))})
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	q := recipes.NewQueue[int](n, "jobs")
	must(nil, recipes.Transact(ctx, n, func(tx *recipes.Tx) error { q.EnqueueTx(tx, 1); return nil }))
	q.Consume(ctx, 1, func(context.Context, *recipes.Delivery[int]) error { cancel(); return nil })
	ended := map[string]sdk.ReadOnlySpan{}
	for _, s := range spans.Ended() {
		ended[s.Name()] = s
	}
	if tx, job := ended["transaction"], ended["process jobs"]; tx == nil || job == nil || job.Parent().SpanID() != tx.SpanContext().SpanID() {
		t.Errorf("the spans are %v", ended)
	}
}

// A trace goes from the request that adds an item or a message to the line that delivers it. The node
// needs no provider for that.
func TestTraceparentOverHTTP(t *testing.T) {
	t.Parallel()
	const traceparent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
	n, must := nodetest.New(t), sure(t)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	post := func(path, body, header string) *http.Response {
		r, _ := http.NewRequestWithContext(ctx, http.MethodPost, "http://node/v1/"+path, strings.NewReader(body))
		r.Header.Set("traceparent", header)
		r.Header["Tracestate"] = []string{"acme=1", "other=2"}
		r.Close = true
		answer, err := web.UnixTransport(n.Socket()).RoundTrip(r)
		must(answer, err)
		return answer
	}
	for add, take := range map[string]string{"queues/a/items": "queues/a/consumers", "topics/a/messages": "topics/a/subscribers/s"} {
		post(add, "1", traceparent).Body.Close()
		answer := post(take, "", "")
		lines := bufio.NewScanner(answer.Body)
		for lines.Scan() && !strings.Contains(lines.Text(), `"hold"`) {
		}
		if !strings.Contains(lines.Text(), `"traceparent":"`+traceparent+`","tracestate":"acme=1,other=2"`) {
			t.Errorf("%s: %d %s", take, answer.StatusCode, lines.Text())
		}
		answer.Body.Close()
	}
}

// Each item of a leader has a trace of its own, since a term may last for months.
func TestTermIsNoTrace(t *testing.T) {
	t.Parallel()
	n, must := nodetest.New(t, node.Config{TracerProvider: sdk.NewTracerProvider()}), sure(t)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	q := recipes.NewQueue[int](n, "orders")
	must(nil, n.Election("till").Run(ctx, "", func(ctx context.Context, _ *recipes.Leadership) error {
		must(q.Enqueue(ctx, 1))
		must(q.Enqueue(ctx, 2))
		return recipes.ErrStandDown
	}))
	var traces []trace.TraceID
	q.Consume(ctx, 1, func(ctx context.Context, _ *recipes.Delivery[int]) error {
		traces = append(traces, trace.SpanContextFromContext(ctx).TraceID())
		if len(traces) == 2 {
			cancel()
		}
		return nil
	})
	if len(traces) != 2 || traces[0] == traces[1] {
		t.Errorf("the traces are %v", traces)
	}
}
