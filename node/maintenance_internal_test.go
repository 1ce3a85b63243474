package node

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// lockedNode returns a single node that has taken the maintenance lock in that boot.
func lockedNode(t *testing.T, boot string) *Node {
	t.Helper()
	n, err := Start(t.Context(), Config{Name: "box1"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Close() })
	lockInBoot(t, n, boot)
	return n
}

func lockInBoot(t *testing.T, n *Node, boot string) {
	t.Helper()
	if _, err := maintenanceAttempt(n.tryLockMaintenance).repeat(t.Context(), maintenanceRequest{Boot: boot, AcceptOutage: true}, nil); err != nil {
		t.Fatal(err)
	}
}

// A machine that saw a free lock must not take it if another has held it since, even if it is free again.
func TestMaintenanceComparesRevision(t *testing.T) {
	t.Parallel()
	ctx, n := t.Context(), lockedNode(t, "1")
	unlock := func() {
		if released, err := n.UnlockMaintenance(ctx); !released {
			t.Fatalf("not released: %v", err)
		}
	}
	unlock()
	_, free, err := n.readMaintenance(ctx)
	if err != nil || len(free.Kvs) != 1 || free.Kvs[0].Lease != 0 {
		t.Fatalf("a free lock is %v: %v", free, err)
	}
	lockInBoot(t, n, "1")
	if n.swapMaintenance(ctx, free, "{}", "", "") == nil {
		t.Fatal("a held lock was overwritten")
	}
	unlock()
	if n.swapMaintenance(ctx, free, "{}", "", "") == nil {
		t.Error("the lock was taken after a check that another machine's update had outdated")
	}
}

// The cluster may look too small only because the holder has left it, so a waiting machine does not give up.
func TestMaintenanceWaitsForAbsentHolder(t *testing.T) {
	t.Parallel()
	ctx, n := t.Context(), lockedNode(t, "1")
	_, read, err := n.readMaintenance(ctx)
	if err != nil {
		t.Fatal(err)
	}
	other := fmt.Sprintf(`{"id":"2","name":"box2","cluster":"%d"}`, read.Header.ClusterId)
	if err := n.swapMaintenance(ctx, read, other, "", ""); err != nil {
		t.Fatal(err)
	}
	if res, err := n.tryLockMaintenance(ctx, maintenanceRequest{}); err != nil || !strings.HasPrefix(res.Retry, "box2 holds the maintenance lock, but is not listed; that machine may be rebooting") {
		t.Errorf("got %+v, %v", res, err)
	}
}

func TestMaintenanceAfterBoot(t *testing.T) {
	t.Parallel()
	n := lockedNode(t, "")
	afterBoot := func(boot string) (bool, error) {
		return maintenanceAttempt(n.tryUnlockMaintenance).repeat(t.Context(), maintenanceRequest{Boot: boot, AfterBoot: true}, nil)
	}
	want := func(when, boot string, want bool) {
		t.Helper()
		if released, err := afterBoot(boot); released != want || err != nil {
			t.Fatalf("%s: released is %v: %v", when, released, err)
		}
	}
	want("locked without a boot ID", "1", false)
	lockInBoot(t, n, "1")
	want("in the same boot", "1", false)
	lockInBoot(t, n, "2")
	want("locked again in the next boot", "2", false)
	if _, err := afterBoot(""); !errors.Is(err, ErrMembers) {
		t.Errorf("without a boot ID: %v", err)
	}
	want("in a later boot", "3", true)
}

func TestMaintenanceHolder(t *testing.T) {
	t.Parallel()
	self := MemberStatus{ID: "new", Name: "box", Role: "voter", Address: "10.0.0.1:4780"}
	for _, c := range []struct {
		name   string
		lock   MaintenanceLock
		shared bool
		other  MemberStatus
		want   bool
	}{
		{"the same ID", MaintenanceLock{ID: "new", Name: "renamed"}, true, MemberStatus{ID: "twin", Name: "renamed", Role: "voter"}, true},
		{"a new disk", MaintenanceLock{ID: "old", Name: "box"}, false, MemberStatus{ID: "x", Name: "x", Role: "voter"}, true},
		{"its former self", MaintenanceLock{ID: "old", Name: "box"}, false, MemberStatus{ID: "old", Name: "box", Address: self.Address}, true},
		{"another name", MaintenanceLock{ID: "old", Name: "other"}, false, MemberStatus{}, false},
		{"the old ID is a member", MaintenanceLock{ID: "old", Name: "box"}, false, MemberStatus{ID: "old", Role: "voter", Address: self.Address}, false},
		{"the holder is a proxy node", MaintenanceLock{ID: "old", Name: "box"}, false, MemberStatus{ID: "old", Name: "box", Address: "10.0.0.2:4780"}, false},
		{"that proxy node reboots", MaintenanceLock{ID: "old", Name: "box"}, true, MemberStatus{}, false},
		{"a third has the name", MaintenanceLock{ID: "old", Name: "box"}, false, MemberStatus{ID: "twin", Name: "box", Role: "learner"}, false},
	} {
		r := maintenanceRecord{MaintenanceLock: c.lock, SharedName: c.shared}
		if got := r.belongsTo([]MemberStatus{c.other, self}, self.ID); got != c.want {
			t.Errorf("%s: the holder is %v", c.name, got)
		}
	}
}

// Later versions must read this value.
func TestMaintenanceStoredFormat(t *testing.T) {
	t.Parallel()
	const stored = `{"id":"a1","name":"box1","reason":"update","since":"2027-01-04T03:00:00Z","boot":"b2","cluster":"18446744073709551615","shared_name":true}`
	want := maintenanceRecord{MaintenanceLock{"a1", "box1", "update", time.Date(2027, 1, 4, 3, 0, 0, 0, time.UTC)}, "b2", 1<<64 - 1, true}
	var got maintenanceRecord
	if err := json.Unmarshal([]byte(stored), &got); err != nil || got != want || maintenanceKey != "/quorate/v1/members/maintenance" {
		t.Errorf("%s is %+v: %v", maintenanceKey, got, err)
	}
}

// Only this node's clock decides the age of the lock.
func TestMaintenanceAge(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var c maintenanceCache
		for _, since := range []time.Time{time.Unix(0, 0), time.Now().AddDate(100, 0, 0)} {
			c.update(&maintenanceRecord{MaintenanceLock: MaintenanceLock{Since: since}})
			time.Sleep(maintenanceOverdue - time.Second)
			c.update(&maintenanceRecord{MaintenanceLock: MaintenanceLock{Since: since}, Boot: "a repeated lock"})
			if c.problems() != nil {
				t.Errorf("the lock of %v is overdue too early", since)
			}
			time.Sleep(time.Second)
			if c.problems() == nil {
				t.Errorf("the lock of %v is not overdue", since)
			}
		}
	})
}

// The problem fails no probe, and its advice clears it.
func TestMaintenanceOverdue(t *testing.T) {
	t.Parallel()
	n := lockedNode(t, "1")
	overdue := func() []Problem {
		return slices.DeleteFunc(n.Status().Problems, func(p Problem) bool { return p.Code != "maintenance-overdue" })
	}
	await := func(held bool) {
		for end := time.Now().Add(time.Minute); (n.Status().Maintenance != nil) != held; time.Sleep(10 * time.Millisecond) {
			if time.Now().After(end) {
				t.Fatalf("the status never shows that held is %v", held)
			}
		}
	}
	await(true)
	n.maintenance.held.Store(&observedLock{n.maintenance.held.Load().maintenanceRecord, time.Now().Add(-maintenanceOverdue)})
	ps := overdue()
	if len(ps) != 1 || !strings.Contains(ps[0].Do, "peer maintenance unlock --force") || !(Status{Phase: Running, Quorum: true, Problems: ps}).Health().Well {
		t.Fatalf("the problems are %v", ps)
	}
	for _, probe := range []string{"/livez", "/readyz"} {
		w := httptest.NewRecorder()
		if (control{n}).routes().ServeHTTP(w, httptest.NewRequest(http.MethodGet, probe, nil)); w.Code != http.StatusOK {
			t.Errorf("%s: %d %s", probe, w.Code, w.Body)
		}
	}
	if _, err := n.UnlockMaintenance(t.Context(), UnlockMaintenanceOptions{Force: true}); err != nil {
		t.Fatal(err)
	}
	await(false)
	if ps := overdue(); len(ps) != 0 {
		t.Errorf("after the unlock: %v", ps)
	}
}
