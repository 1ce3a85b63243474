package command

import "testing"

func TestLoopbackLink(t *testing.T) {
	for link, want := range map[string]bool{"CODE@127.0.0.1:4781": true, "CODE@[::1]:4781": true, "CODE@10.0.0.1:4781": false, "": false} {
		if got := isLoopbackLink(link); got != want {
			t.Errorf("%q: %v", link, got)
		}
	}
}
