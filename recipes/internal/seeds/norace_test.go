//go:build !race

package seeds_test

const slow = false
