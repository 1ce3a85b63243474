package rig

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/quorate/quorate/internal/wallclock"
)

// yearsBack takes a clock to 1970, like the clock of a machine without a battery after a start.
var yearsBack = -time.Since(time.Unix(0, 0)).Truncate(time.Second)

// clock is a fault of the wall clock of a node's process: it is suddenly wrong, and
// then suddenly right, as when it is set. It must not disturb any process.
func clock(kind string, by time.Duration, when int32) Fault {
	begin := func(n *Node) error {
		if err := n.setClock(by, when); err != nil {
			return err
		}
		return n.showsTime(by, when == wallclock.Swinging)
	}
	return Fault{Kind: kind, From: time.Second, To: 4 * time.Second, begin: begin, end: (*Node).rightClock, clock: true}
}

// setClock has the process stand still for a few milliseconds.
func (n *Node) setClock(by time.Duration, when int32) error {
	c, err := wallclock.Of(n.program.Pid)
	if err != nil {
		return n.explain(err)
	}
	defer c.Close()
	if err := n.stop(); err != nil {
		return errors.Join(n.explain(err), n.cont())
	}
	return errors.Join(c.Set(by, when), n.cont())
}

func (n *Node) rightClock() error { return n.setClock(0, wallclock.Always) }

// startInThePast ends the process, and starts the next one with a clock that no time server has set
// yet.
func (n *Node) startInThePast() error {
	if err := errors.Join(n.crash(), n.launch()); err != nil {
		return err
	}
	err := n.setClock(yearsBack, wallclock.Always)
	for end := time.Now().Add(probeTime); err != nil && time.Now().Before(end); time.Sleep(time.Millisecond) {
		err = n.setClock(yearsBack, wallclock.Always) // its runtime has begun only now
	}
	if err := errors.Join(err, n.configure()); err != nil {
		return err
	}
	return n.showsTime(yearsBack, false)
}

// showsTime waits until the node dates an answer with a clock that is wrong by that
// much, and if it swings, another one with a right one.
func (n *Node) showsTime(by time.Duration, swings bool) error {
	wrong, right := false, !swings
	var err error
	for end := time.Now().Add(probeTime); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		var date time.Time
		if date, err = n.date(); err != nil {
			continue // it may have only begun
		}
		off := time.Since(date)
		wrong = wrong || (off+by).Abs() < time.Minute
		right = right || off.Abs() < time.Minute
		if wrong && right {
			return nil
		}
	}
	return errors.Join(fmt.Errorf("%s does not show a clock that is wrong by %v", n.Name(), by), err)
}

// date is the time according to the node's process.
func (n *Node) date() (time.Time, error) {
	c, err := net.Dial("unix", n.socket())
	if err != nil {
		return time.Time{}, err
	}
	defer c.Close()
	c.SetDeadline(time.Now().Add(time.Second))
	if _, err := fmt.Fprint(c, "GET /livez HTTP/1.0\r\n\r\n"); err != nil {
		return time.Time{}, err
	}
	answer, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		return time.Time{}, err
	}
	defer answer.Body.Close()
	return http.ParseTime(answer.Header.Get("Date"))
}
