package etcdlog

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
)

// Recurring warnings about an unreachable machine are logged once an hour per machine. Others are not limited.
func TestRecurringWarnings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b bytes.Buffer
		l := New(slog.New(slog.NewTextHandler(&b, nil)), noHook{})
		for end := time.Now().Add(24 * time.Hour); time.Now().Before(end); time.Sleep(5 * time.Second) {
			for message := range recurringWarnings {
				for _, peer := range []string{"a", "b"} {
					l.Warn(message, zap.String("remote-peer-id", peer))
				}
			}
		}
		if got, want := strings.Count(b.String(), "\n"), 2*24*len(recurringWarnings); got != want {
			t.Errorf("a day has %d lines, want %d", got, want)
		}
		b.Reset()
		for range 3 {
			l.Warn("slow fdatasync")
			l.Error("prober detected unhealthy status")
		}
		if got := strings.Count(b.String(), "\n"); got != 6 {
			t.Errorf("got %d other lines, want 6", got)
		}
	})
}

// A minute in which all requests are slow leaves six warnings. The debug level still has every request.
func TestSlowRequests(t *testing.T) {
	for level, lines := range map[slog.Level]int{slog.LevelInfo: 6, slog.LevelDebug: 600} {
		synctest.Test(t, func(t *testing.T) {
			var b bytes.Buffer
			l := New(slog.New(slog.NewTextHandler(&b, &slog.HandlerOptions{Level: level})), noHook{})
			for range 600 {
				l.Warn(slowRequest)
				time.Sleep(100 * time.Millisecond)
			}
			if all, warnings := strings.Count(b.String(), "\n"), strings.Count(b.String(), "level=WARN"); all != lines || warnings != 6 {
				t.Errorf("at %v: %d lines with %d warnings, want %d with 6", level, all, warnings, lines)
			}
		})
	}
}

// A peer whose streams fail ten times a second leaves one warning a minute.
func TestInactivePeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b bytes.Buffer
		l := New(slog.New(slog.NewTextHandler(&b, nil)), noHook{})
		for range 1200 {
			l.Warn(peerInactive, zap.String("peer-id", "a"))
			l.Warn(peerInactive, zap.String("peer-id", "b"))
			time.Sleep(100 * time.Millisecond)
		}
		if got := strings.Count(b.String(), "\n"); got != 4 {
			t.Errorf("two minutes with two peers have %d lines, want 4", got)
		}
	})
}
