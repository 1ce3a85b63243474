// Package wallclock sets the wall clock of one running Go process, and leaves its
// monotonic clock and all other processes alone.
//
// Go reads both clocks through the vDSO's clock_gettime, whose address it keeps in a variable. Clock.Set writes a
// detour into the unused end of the vDSO, which calls that function and adds an offset to the wall clock. It then
// points the variable at the detour. So the program needs no special build, and is no slower.
package wallclock

import (
	"bytes"
	"debug/elf"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"os"
	"runtime"
	"strings"
	"time"
)

// Supported says why no clock can be set on this machine, or returns nil.
func Supported() error {
	if runtime.GOOS != "linux" || runtime.GOARCH != "amd64" {
		return errors.New("the clock of a process can be set on linux/amd64 only")
	}
	return nil
}

// Always makes every reading of the clock wrong, except one in a billion.
const Always = -1

// Alternating makes readings wrong for an eighth of a second, and right for the next.
const Alternating = 1 << 27 // of the nanoseconds in a second

// A Clock is the wall clock of one process.
type Clock struct {
	mem      *os.File
	real     uint64 // address of the vDSO's clock_gettime
	detour   uint64 // address of its replacement
	variable uint64 // address of the runtime's function pointer
}

// Open locates the clock of the process pid without disturbing it. Its runtime must be initialized.
func Open(pid int) (c *Clock, err error) {
	if err := Supported(); err != nil {
		return nil, err
	}
	c = &Clock{}
	if c.mem, err = os.OpenFile(fmt.Sprintf("/proc/%d/mem", pid), os.O_RDWR, 0); err != nil {
		return nil, err
	}
	if err := c.find(pid); err != nil {
		return nil, errors.Join(err, c.mem.Close())
	}
	return c, nil
}

func (c *Clock) find(pid int) error {
	vdso, variables, err := layout(pid)
	if err != nil {
		return err
	}
	image, err := vdso.read(c.mem)
	if err != nil {
		return err
	}
	offset, err := clockGettime(image)
	if err != nil {
		return err
	}
	c.real, c.detour = vdso.from+offset, vdso.to-detourSize
	if tail := image[len(image)-detourSize:]; !bytes.HasPrefix(tail, detour(c.real, 0, 0)[:16]) && len(bytes.Trim(tail, "\x00")) > 0 {
		return errors.New("the vDSO has no room at its end")
	}
	c.variable, err = findPointer(c.mem, variables, c.real, c.detour)
	return err
}

// Close leaves the clock as it is.
func (c *Clock) Close() error { return c.mem.Close() }

// Set offsets the clock, in whole seconds, for readings whose nanoseconds have a bit of the mask when. Except for the
// first call, the process must be stopped meanwhile.
func (c *Clock) Set(by time.Duration, when int32) error {
	seconds := int64(by / time.Second)
	if seconds != int64(int32(seconds)) {
		return fmt.Errorf("%v is more than the %d s that a clock can be wrong by", by, math.MaxInt32)
	}
	// Nothing calls the detour before it is whole and the variable points to it.
	if _, err := c.mem.WriteAt(detour(c.real, int32(seconds), when), int64(c.detour)); err != nil {
		return fmt.Errorf("write to the vDSO: %w", err)
	}
	_, err := c.mem.WriteAt(binary.LittleEndian.AppendUint64(nil, c.detour), int64(c.variable))
	return err
}

const detourSize = 64

// detour calls clock_gettime(id, ts) at the address real and adds seconds to ts if id is that of the wall clock. Its
// length is always the same, so that a thread that was stopped inside may continue in the next one.
func detour(real uint64, seconds, when int32) []byte {
	order := binary.LittleEndian
	code := []byte{0x57, 0x56, 0x48, 0x83, 0xec, 8, 0x48, 0xb8} // push rdi; push rsi; sub rsp, 8 (aligned for a call); mov rax,
	code = order.AppendUint64(code, real)
	code = append(code, 0xff, 0xd0, 0x48, 0x83, 0xc4, 8, 0x5e, 0x5f) // call rax; add rsp, 8; pop rsi; pop rdi
	code = append(code, 0x85, 0xff, 0x75, 16, 0xf7, 0x46, 8)         // test edi, edi; jne to ret; test dword [rsi+8],
	code = order.AppendUint32(code, uint32(when))
	code = append(code, 0x74, 7, 0x48, 0x81, 0x06) // je to ret; add qword [rsi],
	code = order.AppendUint32(code, uint32(seconds))
	return append(code, 0xc3) // ret
}

// A span is a part of a process's memory.
type span struct{ from, to uint64 }

func (s span) read(mem *os.File) ([]byte, error) {
	b := make([]byte, s.to-s.from)
	_, err := mem.ReadAt(b, int64(s.from))
	return b, err
}

// layout finds the vDSO and the program's globals: the writable mappings of its file, and adjacent anonymous ones.
func layout(pid int) (vdso span, variables []span, err error) {
	self, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", pid))
	if err != nil {
		return vdso, nil, err
	}
	maps, err := os.ReadFile(fmt.Sprintf("/proc/%d/maps", pid))
	if err != nil {
		return vdso, nil, err
	}
	end := uint64(0) // of the program so far
	for line := range strings.Lines(string(maps)) {
		fields := strings.Fields(line)
		var s span
		if _, err := fmt.Sscanf(fields[0], "%x-%x", &s.from, &s.to); err != nil {
			return vdso, nil, err
		}
		switch {
		case strings.HasSuffix(line, "[vdso]\n"):
			vdso = s
		case strings.HasSuffix(line, self+"\n"), len(fields) == 5 && s.from == end:
			end = s.to
			if strings.HasPrefix(fields[1], "rw") {
				variables = append(variables, s)
			}
		}
	}
	if vdso.to == 0 {
		return vdso, nil, errors.New("the process has no vDSO")
	}
	return vdso, variables, nil
}

func clockGettime(image []byte) (uint64, error) {
	f, err := elf.NewFile(bytes.NewReader(image))
	if err != nil {
		return 0, fmt.Errorf("read the vDSO: %w", err)
	}
	symbols, err := f.DynamicSymbols()
	if err != nil {
		return 0, fmt.Errorf("read the vDSO: %w", err)
	}
	for _, s := range symbols {
		if s.Name == "__vdso_clock_gettime" {
			return s.Value, nil
		}
	}
	return 0, errors.New("the vDSO has no clock_gettime")
}

// findPointer returns the one place where the program keeps one of these addresses.
func findPointer(mem *os.File, variables []span, addresses ...uint64) (at uint64, err error) {
	found := 0
	for _, s := range variables {
		b, err := s.read(mem)
		if err != nil {
			return 0, err
		}
		for i := 0; i+8 <= len(b); i += 8 {
			for _, a := range addresses {
				if binary.LittleEndian.Uint64(b[i:]) == a {
					at = s.from + uint64(i)
					found++
				}
			}
		}
	}
	if found != 1 {
		return 0, fmt.Errorf("the process keeps the address of clock_gettime in %d places, not in one", found)
	}
	return at, nil
}
