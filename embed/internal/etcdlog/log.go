package etcdlog

import (
	"context"
	"log/slog"
	"runtime"
	"strconv"
	"strings"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

// New makes etcd's logger: it writes to l, and hands etcd's Fatal and Panic entries to hook instead of ending the
// process. New changes no global state.
func New(l *slog.Logger, hook zapcore.CheckWriteHook, observers ...zapcore.Core) *zap.Logger {
	return zap.New(zapcore.NewTee(append(observers, &slogCore{h: l.Handler(), limiter: &rateLimiter{}})...),
		zap.AddCaller(),
		zap.WithFatalHook(hook),
		zap.WithPanicHook(hook),
		zap.ErrorOutput(discard{}),
	)
}

// slogCore is a zapcore.Core on a slog.Handler. zap's fields become attributes, and its namespaces become groups.
// Levels above Error become Error: slog has no higher level, and the hook handles such entries.
type slogCore struct {
	h       slog.Handler
	limiter *rateLimiter // shared by all cores of one logger
}

func (c *slogCore) Enabled(l zapcore.Level) bool {
	return c.h.Enabled(context.Background(), slogLevel(l))
}

func (c *slogCore) With(fields []zapcore.Field) zapcore.Core {
	return &slogCore{h: c.h.WithAttrs(toAttrs(fields)), limiter: c.limiter}
}

func (c *slogCore) Check(e zapcore.Entry, ce *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	e.Level = effectiveLevel(e)
	if c.limiter.suppressSlowRequest(e) {
		e.Level = zapcore.DebugLevel
	}
	if c.Enabled(e.Level) {
		return ce.AddCore(e, c)
	}
	return ce
}

func (c *slogCore) Write(e zapcore.Entry, fields []zapcore.Field) error {
	if waitedForLeader(e, fields) || c.limiter.suppress(e, fields) {
		e.Level = zapcore.DebugLevel
		if !c.Enabled(e.Level) {
			return nil
		}
	}
	r := slog.NewRecord(e.Time, slogLevel(e.Level), e.Message, callerPC(e.Caller))
	name := "etcd"
	if e.LoggerName != "" {
		name += "." + e.LoggerName
	}
	r.AddAttrs(slog.String("logger", name))
	r.AddAttrs(toAttrs(fields)...)
	return c.h.Handle(context.Background(), r)
}

func (c *slogCore) Sync() error { return nil }

// slogLevel maps etcd's info level to debug. etcd logs about a hundred steps at each start, which would bury the
// product's own log.
func slogLevel(l zapcore.Level) slog.Level {
	switch {
	case l <= zapcore.InfoLevel:
		return slog.LevelDebug
	case l == zapcore.WarnLevel:
		return slog.LevelWarn
	}
	return slog.LevelError
}

// toAttrs converts zap's fields to attributes. It uses zap's encoder, which knows all field types.
func toAttrs(fields []zapcore.Field) []slog.Attr {
	out := make([]slog.Attr, 0, len(fields))
	for i, f := range fields {
		if f.Type == zapcore.NamespaceType {
			rest := toAttrs(fields[i+1:])
			return append(out, slog.Attr{Key: f.Key, Value: slog.GroupValue(rest...)})
		}
		if isRawRequest(f) {
			out = append(out, slog.String(f.Key, "(redacted)"))
			continue
		}
		if f.Key == "error" {
			f.Key = "err" // as in the rest of the log
		}
		if isNumericID(f) {
			out = append(out, slog.String(f.Key, strconv.FormatUint(uint64(f.Integer), 16)))
			continue
		}
		enc := zapcore.NewMapObjectEncoder()
		f.AddTo(enc)
		if v, ok := enc.Fields[f.Key]; ok {
			out = append(out, slog.Any(f.Key, v))
			continue
		}
		for k, v := range enc.Fields { // inline objects have their own field names
			out = append(out, slog.Any(k, v))
		}
	}
	return out
}

// isNumericID reports whether f is an ID of 64 bits, which readers of JSON would round.
func isNumericID(f zapcore.Field) bool {
	return (f.Type == zapcore.Int64Type || f.Type == zapcore.Uint64Type) && strings.HasSuffix(f.Key, "-id")
}

// isRawRequest reports whether f holds a request with its values. Where etcd logs a request as a string, it has already
// replaced the values by their sizes.
func isRawRequest(f zapcore.Field) bool {
	return f.Type == zapcore.StringerType && (f.Key == "raftReq" || f.Key == "raft-request" || f.Key == "request")
}

func callerPC(c zapcore.EntryCaller) uintptr {
	if !c.Defined {
		return 0
	}
	if f := runtime.FuncForPC(c.PC); f == nil {
		return 0
	}
	return c.PC
}

type discard struct{}

func (discard) Write(p []byte) (int, error) { return len(p), nil }
func (discard) Sync() error                 { return nil }
