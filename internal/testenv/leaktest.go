package testenv

import (
	"time"

	"go.uber.org/goleak"
)

// This file looks for goroutines that a test has left behind. On a busy machine a goroutine may need a while to end, so
// the search waits. Only a goroutine that stays is a leak.

const leakTimeout = time.Minute

// FindLeaks returns an error that shows the goroutines which do not end, except those that known allows.
func FindLeaks(known ...goleak.Option) error {
	for end := time.Now().Add(leakTimeout); ; {
		err := goleak.Find(withForeign(known)...) // which tries for half a second
		if err == nil || time.Now().After(end) {
			return err
		}
	}
}

// Main is the body of a TestMain: it runs the tests, and fails if they pass and leave a goroutine behind.
func Main(m goleak.TestingM, known ...goleak.Option) {
	inWorld(func() { goleak.VerifyTestMain(drainingM{m, known}, withForeign(known)...) })
}

// drainingM makes Run wait for goroutines that are about to end.
type drainingM struct {
	goleak.TestingM
	known []goleak.Option
}

func (m drainingM) Run() int {
	code := m.TestingM.Run()
	if code == 0 {
		FindLeaks(m.known...) // the caller checks again, and reports the error
	}
	return code
}
