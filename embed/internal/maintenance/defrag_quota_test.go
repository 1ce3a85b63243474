package maintenance

import (
	"testing"
	"time"
)

func TestFragmentedFilesTakeTurns(t *testing.T) {
	for rank, want := range []int64{0, 16, 30} { // the second one leads, and first transfers its leadership
		var r quotaPolicy
		l := quotaSample{at: time.Unix(0, 0), size: 530 << 20, inUse: 480 << 20, quota: 512 << 20, rank: rank, leader: rank == 1}
		for r.decide(l) != defragNow && l.at.Unix() < 100 {
			l.at = l.at.Add(time.Second)
		}
		if l.at.Unix() != want {
			t.Errorf("member %d defragments after %d s, want %d", rank, l.at.Unix(), want)
		}
		l.size = l.inUse
		l.alarmed = true
		if r.decide(l) != skipDefrag {
			t.Errorf("member %d defragments again", rank)
		}
	}
}

// The alarm also refuses locks. So a file is defragmented whenever that lets the leader disarm it.
func TestNearlyFullFileIsDefragmented(t *testing.T) {
	for inUse, want := range map[int64]defragAction{23_900 << 10: defragNow, 24_200 << 10: skipDefrag} {
		s := quotaSample{size: 27 << 20, inUse: inUse, quota: 24 << 20, alarmed: true}
		if got := new(quotaPolicy).decide(s); got != want {
			t.Errorf("with %d KiB in use the action is %v, want %v", inUse>>10, got, want)
		}
	}
}

func TestMembersDefragmentInTurnAfterLargeDelete(t *testing.T) {
	for rank, want := range []int64{0, 10, 20} {
		var r quotaPolicy
		l := quotaSample{at: time.Unix(0, 0), size: 510 << 20, inUse: 320 << 20, quota: 512 << 20, rank: rank}
		for r.decide(l) != defragNow && l.at.Unix() < 100 {
			l.at = l.at.Add(time.Second)
		}
		if l.at.Unix() != want {
			t.Errorf("member %d defragments after %d s, want %d", rank, l.at.Unix(), want)
		}
	}
}

func TestRecurringAlarmBacksOff(t *testing.T) {
	var r quotaPolicy
	l := quotaSample{size: 480 << 20, inUse: 480 << 20, quota: 512 << 20, leader: true, alarmed: true}
	disarms := 0
	for second := range int64(3600) {
		l.at = time.Unix(second, 0)
		if r.shouldDisarm(l) {
			disarms++
		}
	}
	if disarms < 60 || disarms > 100 {
		t.Errorf("the alarm is disarmed %d times in an hour", disarms)
	}
	l.size = 300 << 20
	if !r.shouldDisarm(l) {
		t.Error("the alarm stays although much was deleted")
	}
}
