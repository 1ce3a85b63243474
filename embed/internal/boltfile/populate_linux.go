package boltfile

import "golang.org/x/sys/unix"

// Populate is the flag of mmap that reads a file in large pieces. bbolt turns the kernel's read-ahead off. Without this
// flag, a walk over a file that is not cached waits for the disk at each page.
const Populate = unix.MAP_POPULATE
