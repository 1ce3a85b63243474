package testenv

import "flag"

// This file runs more tests at a time in packages whose tests mostly wait.

// Parallel wraps the tests of a package that mostly wait for timers and other processes. Eight parallel tests run at a
// time, unless -parallel says otherwise. It replaces the [testing.M] of a TestMain.
type Parallel struct {
	M interface{ Run() int }
}

// Run runs the tests and returns their exit code.
func (p Parallel) Run() int {
	flag.Set("test.parallel", "8") // M reads the command line after this
	return p.M.Run()
}
