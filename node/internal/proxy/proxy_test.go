package proxy

import (
	"testing"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed"
)

// The time after which a node proxies runs on after its admission, until its member has started.
func TestAdmissionEndsWithMember(t *testing.T) {
	var l proxyLoop
	l.trackAdmission(nil, bootstrap.DriverStatus{Plan: rules.Join})
	began := l.joiningSince
	if l.trackAdmission(nil, bootstrap.DriverStatus{Plan: rules.Enter}); began.IsZero() || l.joiningSince != began {
		t.Errorf("it has waited since %v, and after the admission since %v", began, l.joiningSince)
	}
	if l.trackAdmission(new(embed.Member), bootstrap.DriverStatus{Plan: rules.Enter}); !l.joiningSince.IsZero() {
		t.Error("it still waits with a member")
	}
}
