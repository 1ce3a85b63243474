package fallback

import (
	"slices"
	"testing"
	"time"
)

const ms = time.Millisecond

func TestSuspects(t *testing.T) {
	for name, tt := range map[string]struct {
		Signs
		want Cause
	}{
		"well":                       {Signs{}, None},
		"an election":                {Signs{Leaderless: 900 * ms, Unanswered: 900 * ms}, None},
		"cut off":                    {Signs{Leaderless: time.Second, Unanswered: time.Second}, CutOff},
		"a read is late":             {Signs{Unanswered: 500 * ms}, Slow},
		"a temporary file":           {Signs{DiskLow: 2 * time.Second}, None},
		"full":                       {Signs{DiskLow: 3 * time.Second}, Full},
		"full, and takes all writes": {Signs{DiskLow: time.Hour, Leads: true}, None},
	} {
		if got := new(Judge).Suspects(tt.Signs, time.Now()); got != tt.want {
			t.Errorf("%s: %d, want %d", name, got, tt.want)
		}
	}
}

// No outcome of a race both sends a member away and lets it return. Equally slow members stay.
func TestRace(t *testing.T) {
	for own := time.Duration(0); own <= RaceLimit; own += 10 * ms {
		for other := time.Duration(0); other <= RaceLimit; other += 10 * ms {
			if r := (Race{own, other}); (r.Lags() && r.keepsUp()) || (own <= other && (r.Lags() || !r.keepsUp())) {
				t.Fatalf("%+v: lags %t, keeps up %t", r, r.Lags(), r.keepsUp())
			}
		}
	}
}

// away returns for how long others serve, if the node looks twice a second and sees the same each time.
func away(j *Judge, now *time.Time, s Signs, others Others, r Race) time.Duration {
	const never = time.Hour
	for began := *now; ; *now = now.Add(500 * ms) {
		if j.Returns(s, others, func() Race { return r }, *now) || now.Sub(began) == never {
			return now.Sub(began)
		}
	}
}

func TestReturns(t *testing.T) {
	fast, late := Race{ms, ms}, Race{400 * ms, ms}
	for name, tt := range map[string]struct {
		left   Cause
		signs  Signs
		others Others
		race   Race
		want   time.Duration
	}{
		"has caught up":                 {CutOff, Signs{}, Serve, fast, time.Second},
		"knows a leader, and is behind": {CutOff, Signs{}, Serve, late, time.Hour},
		"is behind, and nobody serves":  {CutOff, Signs{}, Fail, late, 0},
		"cut off, others only read":     {CutOff, Signs{Leaderless: time.Minute}, ReadsOnly, late, time.Hour},
		"is quick again":                {Slow, Signs{}, Serve, fast, 11 * time.Second},
		"is neither slow nor quick":     {Slow, Signs{}, Serve, late, time.Hour},
		"all are slow":                  {Slow, Signs{Unanswered: time.Minute}, Serve, Race{RaceLimit, RaceLimit}, 11 * time.Second},
		"was elected":                   {Slow, Signs{Leads: true}, Serve, late, 0},
		"is still full":                 {Full, Signs{DiskLow: time.Minute}, Serve, fast, time.Hour},
		"has space":                     {Full, Signs{}, Serve, fast, time.Second},
	} {
		var j Judge
		now := time.Now()
		j.Leaves(tt.left, now)
		if got := away(&j, &now, tt.signs, tt.others, tt.race); got != tt.want {
			t.Errorf("%s: it serves again after %v, want %v", name, got, tt.want)
		}
	}
}

// A slow disk looks quick while nobody writes. Such a member moves its process ever more seldom.
func TestRelapses(t *testing.T) {
	var j Judge
	var stays []time.Duration
	now := time.Now()
	for i := range 8 {
		if i == 7 {
			now = now.Add(time.Hour)
		}
		j.Leaves(Slow, now)
		stays = append(stays, away(&j, &now, Signs{}, Serve, Race{})/time.Second)
	}
	if want := []time.Duration{11, 21, 41, 81, 161, 301, 301, 11}; !slices.Equal(stays, want) {
		t.Errorf("it stays away for %d seconds, want %d", stays, want)
	}
}

// If all members are slow, the tries do not add to their load.
func TestNeedlessTries(t *testing.T) {
	var j Judge
	tries, now := 0, time.Now()
	for range 120 {
		now = now.Add(500 * ms)
		if j.Suspects(Signs{Unanswered: time.Second}, now) != None {
			j.Stays(now)
			tries++
		}
	}
	if tries > 17 {
		t.Errorf("%d tries in a minute", tries)
	}
	j.Stays(now)
	if j.Suspects(Signs{Unanswered: time.Second, Leader: 1}, now) != Slow {
		t.Error("a slow member that has handed on waits before it tries the others")
	}
}

// A flapping link ends each stay early. The node must not avoid its healthy member for minutes afterwards.
func TestFlappingLink(t *testing.T) {
	var j Judge
	now := time.Now()
	fast := func() Race { return Race{ms, ms} }
	for range 6 {
		j.Leaves(Slow, now)
		now = now.Add(time.Second)
		j.Returns(Signs{}, Fail, fast, now)
	}
	j.Leaves(Slow, now)
	for range quickRuns {
		j.Returns(Signs{}, Serve, fast, now.Add(stayFirst))
	}
	if j.Cause() != None {
		t.Errorf("after %v the node still uses remote members, and will for %v", stayFirst, j.stay)
	}
}

// A member counts as slow only while it lags, however long it stays away.
func TestSlownessEndsWithItsCause(t *testing.T) {
	var j Judge
	now := time.Now()
	for range 6 { // it lags again after each stay
		now = now.Add(j.stay)
		j.Leaves(Slow, now)
	}
	after := func(d time.Duration, r Race, want Cause) {
		t.Helper()
		for end := now.Add(d); now.Before(end); now = now.Add(500 * ms) {
			j.Returns(Signs{}, Serve, func() Race { return r }, now)
		}
		if j.Cause() != want {
			t.Errorf("after %v of %+v the cause is %d, want %d", d, r, j.Cause(), want)
		}
	}
	after(20*time.Second, Race{ms, ms}, Recovered)
	after(time.Minute, Race{RaceLimit, ms}, Slow)
	after(10*time.Second, Race{ms, ms}, Slow)
	after(10*time.Second, Race{ms, ms}, Recovered)
}
