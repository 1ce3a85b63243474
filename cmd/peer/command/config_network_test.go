package command

import "testing"

func TestListenWarning(t *testing.T) {
	for _, tt := range []struct {
		listen, advertise string
		warns             bool
	}{
		{"", "127.0.0.1", false},
		{"0.0.0.0", "127.0.0.1", false},
		{"127.0.0.1", "", false},
		{"127.0.0.1", "127.0.0.0/8", false},
		{"127.0.0.1", "203.0.113.77", false},
		{"203.0.113.77", "127.0.0.1", true},
		{"203.0.113.77", "127.0.0.0/8", true},
	} {
		if got := listenWarning(tt.listen, tt.advertise); (got != "") != tt.warns {
			t.Errorf("%+v: %q", tt, got)
		}
	}
}
