//go:build full

package recipes

import (
	"strings"
	"testing"
	"time"
)

func TestAbortReason(t *testing.T) {
	for name, tt := range map[string]struct {
		state attemptState
		after time.Duration // of silence; 0 for never
	}{
		"listed":                       {attemptState{}, 3 * time.Minute},
		"unlisted":                     {attemptState{unlisted: true}, 8 * time.Second},
		"repeatable, others respond":   {attemptState{repeatable: true, othersRespond: true}, 2 * time.Second},
		"repeatable, nobody responds":  {attemptState{repeatable: true}, 3 * time.Minute},
		"not repeatable":               {attemptState{othersRespond: true}, 3 * time.Minute},
		"a body cannot be repeated":    {attemptState{repeatable: true, othersRespond: true, responded: true, reading: true}, 3 * time.Minute},
		"a body of an unlisted server": {attemptState{unlisted: true, responded: true, reading: true}, 8 * time.Second},
		"a body that nobody waits for": {attemptState{unlisted: true, responded: true}, 0},
	} {
		var after time.Duration
		for s := tt.state; after == 0 && s.silentFor < time.Hour; s.silentFor += time.Second {
			if s.abortReason(0) != "" {
				after = s.silentFor
			}
		}
		if after != tt.after {
			t.Errorf("%s: aborted after %v, want %v", name, after, tt.after)
		}
	}
}

// A match is rejected, or selects an instance that has exactly its metadata.
func FuzzMatch(f *testing.F) {
	for _, seed := range []string{"canary=yes,version=2", "canary=", " a = b=c ", "a!=b", ",", "=", "a=1,a=1"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		m, err := newMatcher(text)
		if err != nil {
			return
		}
		if len(m.metadata) != strings.Count(text, ",")+1 || m.excludes(&record{Instance: Instance{Metadata: m.metadata}}) {
			t.Errorf("%q is read as %q", text, m.metadata)
		}
	})
}
