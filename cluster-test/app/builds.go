package app

import (
	"errors"
	"fmt"
	"hash/crc32"
	"strconv"
	"strings"
	"time"
)

// The program has two builds of its payload. The new build reads any string. Each process runs handlers of both, so
// a rolling deploy is under way during all faults.

// An oldPayload is the payload of the old build, which cannot decode one value in 32.
type oldPayload string

func (p *oldPayload) UnmarshalText(text []byte) error {
	if checksum(string(text))%32 == 0 && !outlivedDeploy(string(text)) {
		return errors.New("only the new build knows this value")
	}
	*p = oldPayload(text)
	return nil
}

// stamped appends the time to a value, for outlivedDeploy.
func stamped(value string) string { return fmt.Sprint(value, "@", time.Now().Unix()) }

// outlivedDeploy reports whether the value has a stamp that is older than half of deployTime. Both builds decode such a
// value. Each restart of a process begins a new deploy. So in a long run an item could otherwise fail for minutes, and
// its back-off would then be longer than the final wait for an empty queue.
func outlivedDeploy(value string) bool {
	_, stamp, _ := strings.Cut(value, "@")
	made, err := strconv.ParseInt(stamp, 10, 64)
	return err == nil && time.Since(time.Unix(made, 0)) > deployTime/2
}

// panicAtSome panics at the first attempt of one value in 64.
func panicAtSome(value string, attempt int) {
	if attempt == 1 && checksum(value)%64 == 1 {
		panic("a handler's planned failure")
	}
}

func checksum(value string) uint32 { return crc32.ChecksumIEEE([]byte(value)) }
