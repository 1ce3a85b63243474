//go:build full && !race

package seeds_test

const slow = false
