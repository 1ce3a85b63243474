//go:build race

package inprocess

// The race detector is ten times slower, and needs fewer iterations.
const (
	stormCycles   = 10_000
	historySeeds  = 2
	historyWrites = 1000
)
