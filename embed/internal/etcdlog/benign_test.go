package etcdlog

import (
	"errors"
	"maps"
	"slices"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

// Benign messages are demoted, unless they are fatal. Other messages keep their level.
func TestBenignMessagesAreDemoted(t *testing.T) {
	messages := append(slices.Collect(maps.Keys(benignMessages)), "6f68 cannot campaign at term 1"+pendingConfChangeSuffix)
	for _, message := range messages {
		for level, want := range map[zapcore.Level]zapcore.Level{
			zapcore.WarnLevel:  zapcore.DebugLevel,
			zapcore.ErrorLevel: zapcore.DebugLevel,
			zapcore.PanicLevel: zapcore.PanicLevel,
			zapcore.FatalLevel: zapcore.FatalLevel,
		} {
			if got := effectiveLevel(zapcore.Entry{Message: message, Level: level}); got != want {
				t.Errorf("%q at %v is logged as %v, want %v", message, level, got, want)
			}
		}
	}
	if got := effectiveLevel(zapcore.Entry{Message: "slow fdatasync", Level: zapcore.WarnLevel}); got != zapcore.WarnLevel {
		t.Errorf("another warning is logged as %v", got)
	}
}

// A read that waits for the first election causes no warning. A slow disk does.
func TestWaitedForLeader(t *testing.T) {
	slow := zapcore.Entry{Message: "apply request took too long", Level: zapcore.WarnLevel}
	for text, want := range map[string]bool{"etcdserver: leader changed": true, "etcdserver: request timed out": false} {
		if got := waitedForLeader(slow, []zapcore.Field{zap.Duration("took", 1), zap.Error(errors.New(text))}); got != want {
			t.Errorf("%s: %v, want %v", text, got, want)
		}
	}
	if waitedForLeader(slow, []zapcore.Field{zap.Duration("took", 1)}) {
		t.Error("a slow request that succeeded is not logged as a warning")
	}
}
