package fallback

import (
	"slices"
	"testing"
	"time"
)

const ms = time.Millisecond

func TestEvaluate(t *testing.T) {
	for name, tt := range map[string]struct {
		Symptoms
		want Cause
	}{
		"well":                       {Symptoms{}, None},
		"an election":                {Symptoms{Leaderless: 900 * ms, PendingRead: 900 * ms}, None},
		"cut off":                    {Symptoms{Leaderless: time.Second, PendingRead: time.Second}, Partitioned},
		"a read is late":             {Symptoms{PendingRead: 500 * ms}, Slow},
		"a temporary file":           {Symptoms{DiskLow: 2 * time.Second}, None},
		"full":                       {Symptoms{DiskLow: 3 * time.Second}, DiskFull},
		"full, and takes all writes": {Symptoms{DiskLow: time.Hour, IsLeader: true}, None},
	} {
		if got := new(Policy).Evaluate(tt.Symptoms, time.Now()); got != tt.want {
			t.Errorf("%s: %d, want %d", name, got, tt.want)
		}
	}
}

// No probe result causes both a fallback and a switch back. Equally slow members cause no fallback.
func TestLatencyHysteresis(t *testing.T) {
	for own := time.Duration(0); own <= ProbeTimeout; own += 10 * ms {
		for other := time.Duration(0); other <= ProbeTimeout; other += 10 * ms {
			if r := (Latencies{own, other}); (r.LocalLags() && r.localKeepsUp()) || (own <= other && (r.LocalLags() || !r.localKeepsUp())) {
				t.Fatalf("%+v: lags %t, keeps up %t", r, r.LocalLags(), r.localKeepsUp())
			}
		}
	}
}

// fallbackDuration returns how long a fallback lasts, if the node polls twice a second with constant results.
func fallbackDuration(p *Policy, now *time.Time, s Symptoms, others RemoteHealth, r Latencies) time.Duration {
	const never = time.Hour
	for began := *now; ; *now = now.Add(500 * ms) {
		if p.ShouldSwitchBack(s, others, func() Latencies { return r }, *now) || now.Sub(began) == never {
			return now.Sub(began)
		}
	}
}

func TestShouldSwitchBack(t *testing.T) {
	fast, late := Latencies{ms, ms}, Latencies{400 * ms, ms}
	for name, tt := range map[string]struct {
		left   Cause
		signs  Symptoms
		others RemoteHealth
		race   Latencies
		want   time.Duration
	}{
		"has caught up":                 {Partitioned, Symptoms{}, RemoteHealthy, fast, time.Second},
		"knows a leader, and is behind": {Partitioned, Symptoms{}, RemoteHealthy, late, time.Hour},
		"is behind, and nobody serves":  {Partitioned, Symptoms{}, RemoteDown, late, 0},
		"cut off, others only read":     {Partitioned, Symptoms{Leaderless: time.Minute}, RemoteReadOnly, late, time.Hour},
		"is quick again":                {Slow, Symptoms{}, RemoteHealthy, fast, 11 * time.Second},
		"is neither slow nor quick":     {Slow, Symptoms{}, RemoteHealthy, late, time.Hour},
		"all are slow":                  {Slow, Symptoms{PendingRead: time.Minute}, RemoteHealthy, Latencies{ProbeTimeout, ProbeTimeout}, 11 * time.Second},
		"was elected":                   {Slow, Symptoms{IsLeader: true}, RemoteHealthy, late, 0},
		"is still full":                 {DiskFull, Symptoms{DiskLow: time.Minute}, RemoteHealthy, fast, time.Hour},
		"has space":                     {DiskFull, Symptoms{}, RemoteHealthy, fast, time.Second},
	} {
		var p Policy
		now := time.Now()
		p.RecordFallback(tt.left, now)
		if got := fallbackDuration(&p, &now, tt.signs, tt.others, tt.race); got != tt.want {
			t.Errorf("%s: it serves again after %v, want %v", name, got, tt.want)
		}
	}
}

// A slow disk looks fast while nobody writes, so the node must switch back less and less often.
func TestHoldDownGrows(t *testing.T) {
	var p Policy
	var durations []time.Duration
	now := time.Now()
	for i := range 8 {
		if i == 7 {
			now = now.Add(time.Hour)
		}
		p.RecordFallback(Slow, now)
		durations = append(durations, fallbackDuration(&p, &now, Symptoms{}, RemoteHealthy, Latencies{})/time.Second)
	}
	if want := []time.Duration{11, 21, 41, 81, 161, 301, 301, 11}; !slices.Equal(durations, want) {
		t.Errorf("it stays away for %d seconds, want %d", durations, want)
	}
}

// If all members are slow, the tries do not add to their load.
func TestBackoffWhenAllAreSlow(t *testing.T) {
	var p Policy
	tries, now := 0, time.Now()
	for range 120 {
		now = now.Add(500 * ms)
		if p.Evaluate(Symptoms{PendingRead: time.Second}, now) != None {
			p.BackOff(now)
			tries++
		}
	}
	if tries > 17 {
		t.Errorf("%d tries in a minute", tries)
	}
	p.BackOff(now)
	if p.Evaluate(Symptoms{PendingRead: time.Second, Leader: 1}, now) != Slow {
		t.Error("a slow member that has transferred leadership waits before it tries the others")
	}
}

// A flapping link interrupts each hold-down. The node must not avoid its healthy member for minutes afterwards.
func TestFlappingLink(t *testing.T) {
	var p Policy
	now := time.Now()
	fast := func() Latencies { return Latencies{ms, ms} }
	for range 6 {
		p.RecordFallback(Slow, now)
		now = now.Add(time.Second)
		p.ShouldSwitchBack(Symptoms{}, RemoteDown, fast, now)
	}
	p.RecordFallback(Slow, now)
	for range minFastProbes {
		p.ShouldSwitchBack(Symptoms{}, RemoteHealthy, fast, now.Add(minHoldDown))
	}
	if p.Cause() != None {
		t.Errorf("after %v the node still uses remote members, and will for %v", minHoldDown, p.holdDown)
	}
}

// A member is reported as slow only while it lags, however long the hold-down is.
func TestSlownessEndsWithItsCause(t *testing.T) {
	var p Policy
	now := time.Now()
	for range 6 { // it lags again after each stay
		now = now.Add(p.holdDown)
		p.RecordFallback(Slow, now)
	}
	after := func(d time.Duration, r Latencies, want Cause) {
		t.Helper()
		for end := now.Add(d); now.Before(end); now = now.Add(500 * ms) {
			p.ShouldSwitchBack(Symptoms{}, RemoteHealthy, func() Latencies { return r }, now)
		}
		if p.Cause() != want {
			t.Errorf("after %v of %+v the cause is %d, want %d", d, r, p.Cause(), want)
		}
	}
	after(20*time.Second, Latencies{ms, ms}, Recovered)
	after(time.Minute, Latencies{ProbeTimeout, ms}, Slow)
	after(10*time.Second, Latencies{ms, ms}, Slow)
	after(10*time.Second, Latencies{ms, ms}, Recovered)
}
