package command

import (
	"context"
	"net/netip"
	"strings"
	"testing"

	"golang.org/x/net/http/httpproxy"

	"github.com/quorate/quorate/bootstrap"
)

func TestProxyWarning(t *testing.T) {
	const proxy = "http://user:password@proxy.test:3128"
	dns := bootstrap.Search{Resolve: func(_ context.Context, host string) ([]netip.Addr, error) {
		if host != "n2" {
			return nil, nil
		}
		return []netip.Addr{netip.MustParseAddr("10.0.0.2")}, nil
	}}
	for _, tt := range []struct{ proxy, noProxy, join, want string }{
		{"", "", "10.0.0.1 n2", ""},
		{proxy, "", "127.0.0.1", ""},
		{proxy, "10.0.0.0/24", "10.0.0.1 n2", ""},
		{proxy, "", "10.0.0.1 n2", "add 10.0.0.1,10.0.0.2 to NO_PROXY"},
		{proxy, "10.0.0.1,n2", "10.0.0.1 n2", "add 10.0.0.2 to NO_PROXY"},
		{proxy, "", "dns:app", "make sure that NO_PROXY"},
	} {
		got := proxyWarning(t.Context(), &httpproxy.Config{HTTPSProxy: tt.proxy, NoProxy: tt.noProxy}, strings.Fields(tt.join), dns)
		if (got == "") != (tt.want == "") || !strings.Contains(got, tt.want) || strings.Contains(got, "password") {
			t.Errorf("%+v: %q", tt, got)
		}
	}
}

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
