package diagnosis

import (
	"context"
	"log/slog"
	"regexp"
	"strconv"
	"sync/atomic"
)

// Names puts the names of members into the log, where etcd and the driver write IDs. The zero value knows none.
type Names struct {
	byID atomic.Pointer[map[string]string]
}

// Learn takes the names from the facts and their status.
func (n *Names) Learn(f Facts, s Status) {
	names := map[string]string{}
	for _, m := range s.Members {
		names[m.ID] = m.Name
	}
	for _, m := range f.List {
		names[strconv.FormatUint(m.ID, 16)] = names[m.Name] // etcd's name of a member is its node ID
	}
	n.byID.Store(&names)
}

// anID matches a node ID or a raft ID between words. In a path or another longer word, an ID must stay as it is.
var anID = regexp.MustCompile(`(^|[ \[(])([0-9a-f]{10,16})\b`)

// in writes name/ID for each ID that it knows. The ID stays, since etcdctl shows it and two machines may share a name.
func (n *Names) in(text string) string {
	names := n.byID.Load()
	if names == nil {
		return text
	}
	return anID.ReplaceAllStringFunc(text, func(found string) string {
		parts := anID.FindStringSubmatch(found)
		if name := (*names)[parts[2]]; name != "" {
			return parts[1] + name + "/" + parts[2]
		}
		return found
	})
}

// Logger returns a logger that writes to l, with names.
func (n *Names) Logger(l *slog.Logger) *slog.Logger { return slog.New(naming{l.Handler(), n}) }

type naming struct {
	slog.Handler
	names *Names
}

func (h naming) Handle(ctx context.Context, r slog.Record) error {
	named := slog.NewRecord(r.Time, r.Level, h.names.in(r.Message), r.PC)
	r.Attrs(func(a slog.Attr) bool {
		if a.Value.Kind() == slog.KindString {
			a.Value = slog.StringValue(h.names.in(a.Value.String()))
		}
		named.AddAttrs(a)
		return true
	})
	return h.Handler.Handle(ctx, named)
}

func (h naming) WithAttrs(attrs []slog.Attr) slog.Handler {
	return naming{h.Handler.WithAttrs(attrs), h.names}
}

func (h naming) WithGroup(name string) slog.Handler {
	return naming{h.Handler.WithGroup(name), h.names}
}
