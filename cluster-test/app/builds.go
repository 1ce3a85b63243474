package app

import (
	"errors"
	"hash/crc32"
)

// The program has two builds of its payload. The new build reads any string. Each process runs handlers of both, so
// a rolling deploy is under way during all faults.

// An oldPayload is the payload of the old build, which cannot decode one value in 32.
type oldPayload string

func (p *oldPayload) UnmarshalText(text []byte) error {
	if checksum(string(text))%32 == 0 {
		return errors.New("only the new build knows this value")
	}
	*p = oldPayload(text)
	return nil
}

// panicAtSome panics at the first attempt of one value in 64.
func panicAtSome(value string, attempt int) {
	if attempt == 1 && checksum(value)%64 == 1 {
		panic("a handler's planned failure")
	}
}

func checksum(value string) uint32 { return crc32.ChecksumIEEE([]byte(value)) }
