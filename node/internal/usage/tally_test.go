//go:build full

package usage

import "testing"

func TestLargest(t *testing.T) {
	all := tally{}
	for key, mib := range map[string]int{
		"/quorate/v1/queue/a%2Fb/payload/1": 9, "/quorate/v1/queue/a%2Fb/dead/1": 0, "/quorate/app/shop/dead/1": 7,
		"/quorate/v1/set/limits/now": 2, "/quorate/v1/was/limits/1": 2, "private": 3, "/quorate/v1/sys/x": 1,
	} {
		all.add(key, mib<<20)
	}
	const want = `; its largest users: queue "a/b" (9 MiB, dead letters: 1), application "shop" (7 MiB), setting "limits" (4 MiB)`
	if got := all.largest(); got != want {
		t.Error(got)
	}
}
