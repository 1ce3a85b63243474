package listen_test

import (
	"errors"
	"net"
	"testing"

	"github.com/quorate/quorate/internal/listen"
)

func TestHandoff(t *testing.T) {
	first, second := net.Pipe()
	l := listen.NewHandoff(t.Context(), first.LocalAddr(), first)
	delivered := make(chan bool)
	go func() { delivered <- l.Deliver(second) }()
	for i, want := range []net.Conn{first, second} {
		if got, err := l.Accept(); got != want || err != nil {
			t.Fatalf("Accept %d = %v, %v; want %v", i, got, err, want)
		}
	}
	if !<-delivered {
		t.Error("Deliver reports false for an accepted connection")
	}
	l.Close()
	if l.Deliver(second) {
		t.Error("Deliver reports true after Close")
	}
	if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Accept after Close: %v", err)
	}
}
