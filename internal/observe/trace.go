package observe

import (
	"context"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"
)

// Header is the name of the W3C header that carries a trace.
const Header = "traceparent"

// Tracer returns the tracer of the recipes; nil without a provider.
func Tracer(p trace.TracerProvider) trace.Tracer {
	if p == nil {
		return nil
	}
	return p.Tracer("github.com/quorate/quorate/recipes")
}

// Continue returns ctx in the trace that a traceparent names. As the standard demands, it ignores one
// that is not valid.
func Continue(ctx context.Context, traceparent string) context.Context {
	if traceparent == "" {
		return ctx
	}
	return propagation.TraceContext{}.Extract(ctx, propagation.MapCarrier{Header: traceparent})
}

// Carried returns the traceparent to store with an item or a message: the given one, or else that of
// the span in ctx. The result is empty, or 55 bytes of hexadecimal digits and dashes.
func (o *Observer) Carried(ctx context.Context, given string) string {
	if o.Tracer == nil {
		if given == "" {
			return ""
		}
		ctx = context.Background()
	}
	c := propagation.MapCarrier{}
	propagation.TraceContext{}.Inject(Continue(ctx, given), c)
	return c[Header]
}

// A Span is a span of OpenTelemetry. Without a provider it is nil, and its methods do nothing.
type Span struct {
	span  trace.Span
	under trace.SpanID // the span that the context had before
}

// Start begins a span about a lock or the like, under the span of ctx.
func (o *Observer) Start(ctx context.Context, verb, noun, name string) *Span {
	if o.Tracer == nil {
		return nil
	}
	return o.start(ctx, verb+" "+noun, trace.WithAttributes(attribute.String("quorate.name", Label(name))))
}

func (o *Observer) start(ctx context.Context, name string, opts ...trace.SpanStartOption) *Span {
	_, span := o.Tracer.Start(ctx, name, opts...)
	return &Span{span, trace.SpanContextFromContext(ctx).SpanID()}
}

// Within returns ctx with the span, unless the program has begun another span in ctx meanwhile.
func (s *Span) Within(ctx context.Context) context.Context {
	if s == nil || trace.SpanContextFromContext(ctx).SpanID() != s.under {
		return ctx
	}
	return trace.ContextWithSpan(ctx, s.span)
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
