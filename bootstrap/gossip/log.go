package gossip

import (
	"context"
	"log"
	"log/slog"
	"net"
	"strings"
	"sync"
	"time"
)

const (
	warnInterval = time.Minute // the minimum time between two warnings of the same kind
	maxLogKinds  = 64
)

// gossipLog turns memberlist's lines into records: "[WARN] memberlist: text". Unauthenticated hosts can cause warnings
// at will, for example by a port scan. So each kind of line is logged as a warning at most once a minute, and otherwise
// at debug level.
type gossipLog struct {
	log *slog.Logger

	mu         sync.Mutex
	lastWarned map[string]time.Time
}

// newGossipLog returns the logger to hand to memberlist.
func newGossipLog(l *slog.Logger) *log.Logger {
	return log.New(&gossipLog{log: l.With("logger", "memberlist"), lastWarned: map[string]time.Time{}}, "", 0)
}

func (g *gossipLog) Write(b []byte) (int, error) {
	level, text := parseGossipLine(string(b))
	if level >= slog.LevelWarn && !g.shouldWarn(text) {
		level = slog.LevelDebug
	}
	g.log.Log(context.Background(), level, text)
	return len(b), nil
}

// shouldWarn reports whether no line of this kind was shown recently. The kind is
// the start of the line, before names and addresses.
func (g *gossipLog) shouldWarn(text string) bool {
	kind := text[:min(len(text), 20)]
	now := time.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	if at, ok := g.lastWarned[kind]; ok && now.Sub(at) < warnInterval {
		return false
	}
	if len(g.lastWarned) >= maxLogKinds {
		clear(g.lastWarned)
	}
	g.lastWarned[kind] = now
	return true
}

// parseGossipLine splits a memberlist log line into level and text. memberlist's errors
// become warnings, because gossip is only a hint and retries automatically.
func parseGossipLine(line string) (slog.Level, string) {
	line = strings.TrimSpace(line)
	level := slog.LevelWarn
	if rest, ok := strings.CutPrefix(line, "["); ok {
		if name, text, ok := strings.Cut(rest, "] "); ok {
			line = text
			switch name {
			case "DEBUG":
				level = slog.LevelDebug
			case "INFO":
				level = slog.LevelInfo
			}
		}
	}
	line = strings.TrimPrefix(line, "memberlist: ")
	if isBenign(line) {
		level = slog.LevelDebug
	}
	return level, line
}

// isBenign reports whether the line is one that every clean restart causes. Either other nodes still gossip that this
// node has left, or a packet was in flight when the port was closed.
func isBenign(text string) bool {
	return strings.HasPrefix(text, "Refuting a dead message") || strings.HasSuffix(text, net.ErrClosed.Error())
}
