//go:build full && race

package seeds_test

const slow = true // the race detector makes everything some ten times slower
