package leasemark_test

import (
	"testing"
	"time"

	"github.com/quorate/quorate/internal/leasemark"
)

// These keys and values are a stored format.
func TestFormat(t *testing.T) {
	const key, lease = "/quorate/v1/sys/ttl/694d8a1b2c3d4e5f", 0x694d8a1b2c3d4e5f
	for value, m := range map[string]leasemark.Mark{
		"500":        {Lease: lease, TTL: 500 * time.Millisecond},
		"3000 fixed": {Lease: lease, TTL: 3 * time.Second, Fixed: true},
	} {
		if got, ok := leasemark.Parse([]byte(key), []byte(value), lease); !ok || got != m || m.Key() != key || m.Value() != value {
			t.Errorf("%q is read as %v, %v; %v is written as %s=%s", value, got, ok, m, m.Key(), m.Value())
		}
	}
	data := leasemark.Mark{Lease: lease, TTL: 3 * time.Second, Fixed: true, Data: true}
	if got, ok := leasemark.Parse([]byte(key+".data"), []byte("3000 fixed"), lease); !ok || got != data {
		t.Errorf("a data mark is read as %v, %v", got, ok)
	}
	if v := (leasemark.Mark{TTL: 500*time.Millisecond + 1}).Value(); v != "501" {
		t.Errorf("a TTL is rounded down to %s", v)
	}
	for _, value := range []string{"", "499", "-500", "+500", "0500", "500ms", "500 later", "18446744074210", `{"v":2}`} {
		if m, ok := leasemark.Parse([]byte(key), []byte(value), lease); ok {
			t.Errorf("%q is read as %v", value, m)
		}
	}
	for key, lease := range map[string]int64{key: 7, leasemark.Root + "0": 0, "/app" + key: lease} {
		if _, ok := leasemark.Parse([]byte(key), []byte("500"), lease); ok {
			t.Errorf("%s is a mark of lease %x", key, lease)
		}
	}
}
