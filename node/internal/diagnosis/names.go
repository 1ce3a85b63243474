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

// Update takes the names from the facts and their status.
func (n *Names) Update(f Facts, s Status) {
	names := map[string]string{}
	for _, m := range s.Members {
		names[m.ID] = m.Name
	}
	for _, m := range f.List {
		names[strconv.FormatUint(m.ID, 16)] = names[m.Name] // etcd's name of a member is its node ID
	}
	n.byID.Store(&names)
}

// idPattern matches a node ID or a raft ID between words. In a path or another longer word, an ID must stay as it is.
var idPattern = regexp.MustCompile(`(^|[ \[(])([0-9a-f]{10,16})\b`)

// annotate writes name/ID for each ID that it knows. The ID stays, since etcdctl shows it and two machines may share a
// name.
func (n *Names) annotate(text string) string {
	names := n.byID.Load()
	if names == nil {
		return text
	}
	return idPattern.ReplaceAllStringFunc(text, func(found string) string {
		parts := idPattern.FindStringSubmatch(found)
		if name := (*names)[parts[2]]; name != "" {
			return parts[1] + name + "/" + parts[2]
		}
		return found
	})
}

// Logger returns a logger that writes to l, with names.
func (n *Names) Logger(l *slog.Logger) *slog.Logger { return slog.New(namingHandler{l.Handler(), n}) }

type namingHandler struct {
	slog.Handler
	names *Names
}

func (h namingHandler) Handle(ctx context.Context, r slog.Record) error {
	named := slog.NewRecord(r.Time, r.Level, h.names.annotate(r.Message), r.PC)
	r.Attrs(func(a slog.Attr) bool {
		if a.Value.Kind() == slog.KindString {
			a.Value = slog.StringValue(h.names.annotate(a.Value.String()))
		}
		named.AddAttrs(a)
		return true
	})
	return h.Handler.Handle(ctx, named)
}

func (h namingHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return namingHandler{h.Handler.WithAttrs(attrs), h.names}
}

func (h namingHandler) WithGroup(name string) slog.Handler {
	return namingHandler{h.Handler.WithGroup(name), h.names}
}
