package replace

import (
	"testing"
	"time"
)

func TestLeasedKeys(t *testing.T) {
	const lease = 0xabc
	for _, tt := range []struct {
		key            string
		ttl            time.Duration
		isHold, isData bool
	}{
		{"/quorate/v1/lock/m/abc.1", time.Hour, true, false},
		{"/quorate/v1/queue/jobs/q/c/abc.1", time.Hour, true, false},
		{"/quorate/app/shop//quorate/v1/lock/m/abc.1", time.Hour, true, false},
		{"any/prefix/abc", time.Hour, true, false},
		{"any/prefix/0000000000000abc", time.Hour, true, false},
		{"/quorate/app/shop/any/prefix/abc", time.Hour, true, false},
		{"/quorate/v1/app/shop/lease/abc", 30 * time.Second, true, false},
		{"/quorate/v1/app/shop/lease/abc", 2 * time.Hour, false, false},
		{"/quorate/v1/sys/ttl/abc", time.Hour, false, false},
		{"/quorate/v1/sys/void/abc.1", time.Hour, false, false},
		{"/quorate/v1/svc/web/abc.1", time.Hour, false, false},
		{"/quorate/v1/queue/jobs/q/cancel/1", time.Hour, false, false},
		{"/quorate/v1/queue/jobs/outcome/1", time.Hour, false, true},
		{"/quorate/v1/topic/t/id/1", time.Hour, false, true},
		{"/quorate/v1/ttl/0123", time.Hour, false, true},
		{"/quorate/app/shop/leader", time.Hour, false, true},
		{"token/abd", time.Hour, false, true},
	} {
		key := []byte(tt.key)
		if isHold, isData := isHoldKey(key, lease, tt.ttl), isDataKey(key, lease); isHold != tt.isHold || isData != tt.isData {
			t.Errorf("%s with %v: a hold: %t, data: %t", key, tt.ttl, isHold, isData)
		}
	}
}
