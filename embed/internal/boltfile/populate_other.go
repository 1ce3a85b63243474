//go:build !linux

package boltfile

// Populate is no flag here: only Linux reads a file when it maps it.
const Populate = 0
