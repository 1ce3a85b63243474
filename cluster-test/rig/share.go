package rig

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// cpuRoot is where the older kind of control groups has its controller for processors.
const cpuRoot = "/sys/fs/cgroup/cpu"

// Limit gives a program that share of one processor, by a control group that ends with the site.
// It takes root.
// The others count against the same share.
func (s *Site) Limit(p Program, share float64, others ...Program) error {
	const period = 20 * time.Millisecond // short, since a program that has used its share stands still for the rest
	quota := int(share * float64(period.Microseconds()))
	root, files := groupRoots[0], [][2]string{{"cpu.max", fmt.Sprint(quota, " ", period.Microseconds())}}
	if _, err := os.Stat(filepath.Join(cpuRoot, "cpu.cfs_quota_us")); err == nil {
		root, files = cpuRoot, [][2]string{{"cpu.cfs_period_us", fmt.Sprint(period.Microseconds())}, {"cpu.cfs_quota_us", fmt.Sprint(quota)}}
	}
	dir := filepath.Join(root, fmt.Sprint(s.Name(), "-", p.Pid()))
	for _, other := range others {
		files = append(files, [2]string{"cgroup.procs", fmt.Sprint(other.Pid())})
	}
	err := os.Mkdir(dir, 0o755)
	for _, f := range append(files, [2]string{"cgroup.procs", fmt.Sprint(p.Pid())}) {
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, f[0]), []byte(f[1]), 0)
		}
	}
	if err != nil {
		return fmt.Errorf("limit the processor time of a program: %w", err)
	}
	return nil
}

// removeLimits removes the groups of the older kind that a run has made. Its processes were killed.
func removeLimits(id string) error {
	dirs, err := filepath.Glob(filepath.Join(cpuRoot, prefix+id+"-*"))
	for _, dir := range dirs {
		err = errors.Join(err, removeGroup(dir))
	}
	return err
}
