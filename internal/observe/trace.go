package observe

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"
)

// The headers of W3C Trace Context.
const (
	parentHeader = "traceparent"
	stateHeader  = "tracestate"
)

const (
	maxStateBytes = 512 // bytes of a tracestate that the standard asks to pass on
	maxEntryBytes = 128 // bytes of its entries; it asks to drop longer ones first

	// longHold is the age after which work under a held lock starts its own trace, because a trace is complete only
	// when all its spans have ended.
	longHold = time.Minute
)

// FromHeader returns the trace of a request.
func FromHeader(h http.Header) (parent, state string) {
	return h.Get(parentHeader), strings.Join(h.Values(stateHeader), ",")
}

// Tracer returns the tracer of the recipes; nil without a provider.
func Tracer(p trace.TracerProvider) trace.Tracer {
	if p == nil {
		return nil
	}
	return p.Tracer("github.com/quorate/quorate/recipes")
}

// Continue returns ctx in the trace that a traceparent names. As the standard demands, it ignores one
// that is not valid.
func Continue(ctx context.Context, parent, state string) context.Context {
	if parent == "" {
		return ctx
	}
	return propagation.TraceContext{}.Extract(ctx, propagation.MapCarrier{parentHeader: parent, stateHeader: state})
}

// TraceContext returns the trace to store with an item or a message: the given one, or else that of the span
// in ctx. The parent is empty, or 55 bytes of hexadecimal digits and dashes. The state has at most 512 bytes.
func (o *Observer) TraceContext(ctx context.Context, givenParent, givenState string) (parent, state string) {
	if o.Tracer == nil {
		if givenParent == "" {
			return "", ""
		}
		ctx = context.Background()
	}
	c := propagation.MapCarrier{}
	propagation.TraceContext{}.Inject(Continue(withoutLongHold(ctx), givenParent, givenState), c)
	return c[parentHeader], truncateState(c[stateHeader])
}

// truncateState drops whole entries of a tracestate until it fits: the long ones first, then the oldest.
func truncateState(state string) string {
	if len(state) <= maxStateBytes {
		return state
	}
	entries := slices.DeleteFunc(strings.Split(state, ","), func(e string) bool { return len(e) > maxEntryBytes })
	for len(strings.Join(entries, ",")) > maxStateBytes {
		entries = entries[:len(entries)-1]
	}
	return strings.Join(entries, ",")
}

// A Span is a span of OpenTelemetry. Without a provider it is nil, and its methods do nothing.
type Span struct {
	span         trace.Span
	parent       trace.SpanID // the span that the context had before
	began        time.Time
	isLeadership bool // a leadership counts as a long hold from its start
}

// Start begins a span about a lock or the like, under the span of ctx.
func (o *Observer) Start(ctx context.Context, verb, noun, name string) *Span {
	if o.Tracer == nil {
		return nil
	}
	s := o.start(ctx, verb+" "+noun, trace.WithAttributes(attribute.String("quorate.name", Label(name))))
	s.isLeadership = noun == "leadership"
	return s
}

// StartTransaction begins the span of a transaction, with all its runs.
func (o *Observer) StartTransaction(ctx context.Context) *Span {
	if o.Tracer == nil {
		return nil
	}
	return o.start(ctx, "transaction")
}

func (o *Observer) start(ctx context.Context, name string, opts ...trace.SpanStartOption) *Span {
	_, span := o.Tracer.Start(withoutLongHold(ctx), name, opts...)
	return &Span{span: span, parent: trace.SpanContextFromContext(ctx).SpanID(), began: time.Now()}
}

type holdKey struct{}

// Context returns the context for a holder: ctx with the span of the hold, unless the program has begun
// another span in ctx meanwhile. A leader's context has no span, since a term may last for months.
func (s *Span) Context(ctx context.Context) context.Context {
	switch {
	case s == nil || trace.SpanContextFromContext(ctx).SpanID() != s.parent:
		return ctx
	case s.isLeadership:
		return withoutSpan(ctx)
	}
	return context.WithValue(trace.ContextWithSpan(ctx, s.span), holdKey{}, s)
}

func withoutSpan(ctx context.Context) context.Context {
	return trace.ContextWithSpanContext(ctx, trace.SpanContext{})
}

// withoutLongHold takes the span out of ctx if it is that of a long hold.
func withoutLongHold(ctx context.Context) context.Context {
	s, _ := ctx.Value(holdKey{}).(*Span)
	if s == nil || time.Since(s.began) < longHold || !s.span.SpanContext().Equal(trace.SpanContextFromContext(ctx)) {
		return ctx
	}
	return withoutSpan(ctx)
}

// End ends the span. An error marks it as failed.
func (s *Span) End(err error) {
	if s == nil {
		return
	}
	if err != nil {
		s.span.SetStatus(codes.Error, Label(err.Error()))
	}
	s.span.End()
}
