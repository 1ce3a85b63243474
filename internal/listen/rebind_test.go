package listen_test

import (
	"errors"
	"net"
	"syscall"
	"testing"

	"github.com/quorate/quorate/internal/listen"
)

// Retry gets a port that is about to be closed, but not one that stays in use.
func TestRetry(t *testing.T) {
	first, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer first.Close()
	var again net.Listener
	open := func() (err error) {
		again, err = net.Listen("tcp", first.Addr().String())
		return err
	}
	if err := listen.Retry(open); !errors.Is(err, syscall.EADDRINUSE) {
		t.Fatalf("of another's port: %v", err)
	}
	tries := 0
	err = listen.Retry(func() error {
		tries++
		if tries == 3 {
			first.Close()
		}
		return open()
	})
	if err != nil || tries < 3 {
		t.Errorf("after %d tries: %v", tries, err)
	}
	again.Close()
	other := errors.New("no right to")
	tries = 0
	if err := listen.Retry(func() error { tries++; return other }); err != other || tries != 1 {
		t.Errorf("%v after %d tries", err, tries)
	}
}
