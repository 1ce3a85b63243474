package embed_test

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/quorate/quorate/embed/memberdir"
)

// A scan of a stopped member's database reads ahead instead of faulting on each uncached page.
func TestColdWalkReadsLargePieces(t *testing.T) {
	t.Parallel()
	const pages = 500
	c := fastConfig(t)
	m := startReady(t, c)
	for i := range 2 * pages {
		putValue(t, m, fmt.Sprint(i), strings.Repeat("x", 1800))
	}
	stop(t, m)
	f, err := os.Open(memberdir.Dir{Data: c.Dir}.DB())
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var before, after unix.Rusage
	if err := errors.Join(f.Sync(), unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), unix.Getrusage(unix.RUSAGE_THREAD, &before)); err != nil {
		t.Fatal(err)
	}
	_, err = memberdir.ReadHolders(memberdir.Retained{Dir: c.Dir}, func([]byte, int64, time.Duration) bool { return false })
	if err := errors.Join(err, unix.Getrusage(unix.RUSAGE_THREAD, &after)); err != nil {
		t.Fatal(err)
	}
	switch waits := after.Majflt - before.Majflt; {
	case after.Inblock == before.Inblock:
		t.Skip("the temporary directory is not backed by a disk")
	case waits > pages/4:
		t.Errorf("%d major faults for %d pages", waits, pages)
	}
}
