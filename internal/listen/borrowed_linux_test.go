package listen

import (
	"errors"
	"net"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/problem"
)

func TestExplainTellsBorrowedPorts(t *testing.T) {
	server, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	udp, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer udp.Close()
	borrowed := map[net.Addr]bool{server.Addr(): false, udp.LocalAddr(): false}
	for _, to := range []net.Addr{server.Addr(), udp.LocalAddr()} {
		c, err := net.Dial(to.Network(), to.String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		borrowed[c.LocalAddr()] = true
	}
	for addr, want := range borrowed {
		if addr.Network() == "tcp" {
			_, err = net.Listen("tcp", addr.String())
		} else {
			_, err = net.ListenPacket("udp", addr.String())
		}
		got := Explain(problem.Problem{Why: "a listener"}, err)
		if !errors.Is(got, err) || errors.Is(got, ErrBorrowed) != want || strings.Contains(got.Why, "outgoing") != want {
			t.Errorf("%s %s, borrowed %v: %v", addr.Network(), addr, want, got)
		}
	}
}
