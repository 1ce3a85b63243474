package bootstrap

import (
	"testing"
	"time"
)

func TestAdmissionBackoff(t *testing.T) {
	var p admissionBackoff
	now := time.Now()
	for _, seconds := range []time.Duration{15, 30, 60, 120, 240, 480, 960, 1920, 3600, 3600} {
		p.begin(now)
		if p.until.Sub(now) != seconds*time.Second {
			t.Fatalf("the backoff is %v, want %d s", p.until.Sub(now), seconds)
		}
		now = p.until.Add(time.Minute) // the next learner fills the database too
	}
	now = now.Add(time.Hour)
	p.begin(now)
	if p.until.Sub(now) != 15*time.Second {
		t.Errorf("after a quiet hour the backoff is %v", p.until.Sub(now))
	}
}
