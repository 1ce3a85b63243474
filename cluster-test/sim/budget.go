package sim

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"
)

// A run that takes more than this does not come to its end. Its work is counted in pulses of 10,000
// turns of goroutines, so that a slow or busy machine gives the same verdict as a quick one.
const (
	mostPulses   = 600             // about two minutes of a processor, for a usual run
	mostPerPulse = 2 * time.Minute // of a processor; a goroutine that never yields ends the pulses
	mostMemory   = 6 << 30
)

// pulsesFor returns how many pulses a run of that shape may take. A fleet has 20 machines. Each of them may do as much
// work as one of the six machines of the next smaller shape.
func pulsesFor(shape string) int64 {
	if shape == "fleet" {
		return mostPulses / 6 * 20
	}
	return mostPulses
}

// A budget follows what a run has taken.
type budget struct {
	most   int64 // pulses
	pulses int64
	pulsed time.Duration // the processor time at which the last pulse was seen
}

func (b *budget) exceeded(pulses int64, processor time.Duration, memory int64) bool {
	if pulses > b.pulses {
		b.pulses, b.pulsed = pulses, processor
	}
	return pulses > b.most || processor-b.pulsed > mostPerPulse || memory > mostMemory
}

// wait has the process print its goroutines and end, if it takes too much. It adds a byte to the file
// at each pulse.
func (b *budget) wait(cmd *exec.Cmd, pulses *os.File) error {
	ended := make(chan error)
	go func() { ended <- cmd.Wait() }()
	for {
		select {
		case err := <-ended:
			return err
		case <-time.After(time.Second):
		}
		stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", cmd.Process.Pid))
		var user, system, pages int64
		if f := strings.Fields(string(stat)); len(f) > 23 {
			fmt.Sscan(f[13]+" "+f[14]+" "+f[23], &user, &system, &pages)
		}
		file, err := pulses.Stat()
		if err != nil || b.exceeded(file.Size(), time.Duration(user+system)*10*time.Millisecond, pages*int64(os.Getpagesize())) {
			cmd.Process.Signal(syscall.SIGQUIT)
		}
	}
}
