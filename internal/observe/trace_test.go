package observe

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"
)

const someParent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"

// A leader's requests are not part of its term's trace. A lock holder stays in its request's trace until longHold.
func TestLongHoldsStartNewTraces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &Observer{Tracer: Tracer(noop.NewTracerProvider())} // its spans have the context of their parents
		request := Continue(context.Background(), someParent, "acme=1")
		check := func(when string, ctx context.Context, want string) {
			t.Helper()
			nested := o.Start(ctx, "hold", "lock", "b").span.SpanContext()
			if parent, state := o.TraceContext(ctx, "", ""); parent+state != want || nested.IsValid() != (want != "") {
				t.Errorf("%s: an item gets %q %q, and a lock %v", when, parent, state, nested.TraceID())
			}
		}
		check("a leader", o.Start(request, "hold", "leadership", "a").Context(request), "")
		held := o.Start(request, "hold", "lock", "a").Context(request)
		check("a holder", held, someParent+"acme=1")
		time.Sleep(longHold)
		check("a holder, much later", held, "")
		own := trace.ContextWithSpanContext(held, trace.SpanContextFromContext(request).WithSpanID(trace.SpanID{1}))
		check("its own span", own, strings.Replace(someParent, "b7ad6b7169203331", "0100000000000000", 1)+"acme=1")
	})
}

func TestTracestate(t *testing.T) {
	var many []string
	for i := range 30 {
		many = append(many, fmt.Sprintf("k%02d=%s", i, strings.Repeat("v", 45)))
	}
	for _, c := range []struct{ parent, state, want string }{
		{someParent, "a=1, b=2", "a=1,b=2"},
		{someParent, "not valid", ""},
		{"not valid", "a=1", ""},
		{someParent, "long=" + strings.Repeat("v", 200) + "," + strings.Join(many, ","), strings.Join(many[:10], ",")},
	} {
		if parent, state := new(Observer).TraceContext(context.Background(), c.parent, c.state); state != c.want || (parent != "") != (c.parent == someParent) {
			t.Errorf("%+v: %q, %q", c, parent, state)
		}
	}
}
