package testenv

import "go.uber.org/goleak"

// `ctrun tests` builds the tests with another text for this file, which puts them into a simulated process. That text
// is in cluster-test/sim/tests.go, so that this module does not depend on the simulation.

const inSimulation = false

// inWorld calls main, which runs the tests and exits.
func inWorld(main func()) { main() }

// withForeign adds the goroutines that belong to no test. A real process has none.
func withForeign(known []goleak.Option) []goleak.Option { return known }
