//go:build !linux

package boltfile

// Populate is 0 here: only Linux has MAP_POPULATE.
const Populate = 0
